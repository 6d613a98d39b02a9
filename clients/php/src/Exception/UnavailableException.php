<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** No daemon could serve the request. The lock may be free or held. */
final class UnavailableException extends HoldfastException
{
    /**
     * @param bool $paused Whether the store withholds grants, as it does after a restart or failover.
     * @param bool $full Internal. Whether there is no room for another record, which a retry would not change.
     */
    public function __construct(
        string $message,
        int $code = 0,
        ?\Throwable $previous = null,
        public readonly bool $paused = false,
        public readonly bool $full = false,
    ) {
        parent::__construct($message, $code, $previous);
    }
}
