<?php

declare(strict_types=1);

namespace Holdfast;

/** The state of a lock at one moment. Later versions may add properties. */
final class LockInfo
{
    /**
     * @internal Use Client::inspect().
     * @param string $name Without the client's prefix.
     * @param list<Contender> $holders
     * @param list<Contender> $waiters In queue order. It is empty if the store has no queue.
     * @param ?Pause $paused Null unless the store withholds grants. A lock without holders may then still be in use.
     */
    public function __construct(
        public readonly string $name,
        public readonly array $holders,
        public readonly array $waiters,
        public readonly ?Pause $paused,
    ) {
    }
}
