<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** No daemon could serve the request. The lock may be free or held. */
final class UnavailableException extends HoldfastException
{
    /** @param bool $paused Whether the store withholds grants, as it does after a restart or failover. */
    public function __construct(
        string $message,
        int $code = 0,
        ?\Throwable $previous = null,
        public readonly bool $paused = false,
    ) {
        parent::__construct($message, $code, $previous);
    }
}
