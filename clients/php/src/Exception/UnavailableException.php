<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/**
 * No daemon could serve the request. The lock may be free or held.
 *
 * It is no outage if there is a $reason, or if getCode(), which returns the HTTP status, is 429. Other callers may
 * then still be getting locks.
 */
final class UnavailableException extends HoldfastException
{
    /** Whether $reason is "paused": the store withholds grants, as it does after a restart or failover. */
    public readonly bool $paused;

    /**
     * @param int $code The HTTP status, or 0 if there was no response.
     * @param ?string $reason The "code" of the daemon's response, or null if it has none. It is one of "refused",
     *     "full", "paused" and "denied", to which later versions may add.
     */
    public function __construct(
        string $message,
        int $code = 0,
        ?\Throwable $previous = null,
        public readonly ?string $reason = null,
    ) {
        parent::__construct($message, $code, $previous);
        $this->paused = $reason === 'paused';
    }
}
