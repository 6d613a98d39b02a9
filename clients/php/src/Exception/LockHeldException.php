<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** The lock was still held when the wait ended. */
final class LockHeldException extends HoldfastException
{
    /** @param ?string $holder The label of the holder, if the store reports it. */
    public function __construct(string $message, public readonly ?string $holder = null)
    {
        parent::__construct($message, 423);
    }
}
