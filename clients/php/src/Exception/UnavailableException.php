<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** No daemon could serve the request. The lock may be free or held. isOutage() tells an outage from a refusal. */
final class UnavailableException extends HoldfastException
{
    /** Whether $reason is "paused": the store withholds grants, as it does after a restart or failover. */
    public readonly bool $paused;

    /**
     * @param int $code The HTTP status, or 0 if there was no response.
     * @param ?string $reason Why the request was refused, or null. It is one of "refused", "full", "paused" and
     *     "denied", to which later versions may add. It is the "code" of the daemon's response if there was one, and
     *     "denied" if this client and the daemon cannot agree on TLS.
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

    /**
     * Reports whether the daemon or its store did not respond or cannot accept writes, as opposed to refusing this
     * caller. It is false if there is a $reason, or if getCode(), which returns the HTTP status, is 429. Others may
     * then hold the lock, so only an outage can justify going ahead without it.
     */
    public function isOutage(): bool
    {
        return $this->reason === null && $this->getCode() !== 429;
    }
}
