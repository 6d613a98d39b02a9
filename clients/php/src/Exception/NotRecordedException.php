<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/**
 * The work of Client::once() ran, but that could not be recorded. Another call with the key may run it again, so log
 * this exception and continue with its result instead of retrying.
 */
final class NotRecordedException extends HoldfastException
{
    /** @param mixed $result What the call would have returned. */
    public function __construct(string $message, public readonly mixed $result, ?\Throwable $previous = null)
    {
        parent::__construct($message, 0, $previous);
    }
}
