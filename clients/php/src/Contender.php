<?php

declare(strict_types=1);

namespace Holdfast;

/** A holder of a lock, or a waiter for it. Later versions may add properties. */
final class Contender
{
    /**
     * @internal Use Client::inspect().
     * @param string $owner Identifies the contender to Client::forceRelease(). It is empty for the role "viewer".
     * @param int $token The fencing token, or 0 for a waiter and on a store without fencing.
     * @param float $age The seconds since the lock was requested, including any wait.
     * @param bool $released Whether the holder has released the lock, which stays taken for its minimum hold time.
     */
    public function __construct(
        public readonly string $owner,
        public readonly string $label,
        public readonly int $token,
        public readonly float $age,
        public readonly bool $released,
    ) {
    }
}
