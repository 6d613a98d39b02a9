<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** The lock was still held when the wait ended. */
final class LockHeldException extends HoldfastException
{
    /**
     * @param ?string $holder The label of the holder, if the store reports it.
     * @param int $acquired Internal: how many locks of a set come before this lock.
     * @param float $waited Internal: for how many seconds the last request for a set has waited for this lock.
     */
    public function __construct(
        string $message,
        public readonly ?string $holder = null,
        public readonly int $acquired = 0,
        public readonly float $waited = 0.0,
    ) {
        parent::__construct($message, 423);
    }
}
