<?php

declare(strict_types=1);

namespace Holdfast;

/** A listing of locks. Later versions may add properties. */
final class LockList
{
    /**
     * @internal Use Client::listLocks().
     * @param list<LockInfo> $locks Those that have holders or waiters, sorted by name.
     * @param bool $more Whether the limit has left some out.
     * @param ?Pause $paused Null unless the store withholds grants. Locks that are in use may then be missing.
     */
    public function __construct(
        public readonly array $locks,
        public readonly bool $more,
        public readonly ?Pause $paused,
    ) {
    }
}
