<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * A slot of RenewalLoop. Times are readings of Time::now().
 *
 * @internal
 */
final class RenewedLease
{
    /** Null until the parent has acquired the lock. A renewal returns another ID only if it changes the TTL. */
    public ?string $id = null;

    public float $renewAt = INF;

    /** It is -INF once the lease is lost. */
    public float $deadline = INF;

    public float $cutoff = INF;

    /** The ID of a lease to release if the daemon says that this one is gone. */
    public ?string $dependent = null;

    /** Returns when the renewals end, unless another one is confirmed. */
    public function end(): float
    {
        return min($this->deadline, $this->cutoff);
    }

    public function confirm(Response $response): void
    {
        if (Time::now() >= $this->deadline) {
            return; // a late response must not revive the lease
        }
        $this->deadline = max($this->deadline, $response->deadline());
        $this->renewAt = $response->renewAt();
    }

    public function retrySoon(): void
    {
        $this->renewAt = min(Time::now() + Time::retryDelay($this->deadline), $this->deadline);
    }
}
