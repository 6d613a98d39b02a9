<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** An idempotency key can be neither run nor replayed. See Client::forget(). */
final class ConflictException extends HoldfastException
{
    /** @param string $reason One of "interrupted", "mismatch", "too_large" and "unencodable". */
    public function __construct(string $message, public readonly string $reason, ?\Throwable $previous = null)
    {
        parent::__construct($message, 409, $previous);
    }
}
