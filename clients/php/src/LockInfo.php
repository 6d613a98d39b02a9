<?php

declare(strict_types=1);

namespace Holdfast;

/** The state of a lock at one moment. */
final class LockInfo
{
    /**
     * @param list<Contender> $holders
     * @param list<Contender> $waiters In queue order. It is empty if the store has no queue.
     */
    public function __construct(public readonly array $holders, public readonly array $waiters)
    {
    }
}
