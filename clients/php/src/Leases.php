<?php

declare(strict_types=1);

namespace Holdfast;

use Holdfast\Exception\LockLostException;

/** The locks that Client::acquireAll() has acquired. The methods act like those of Lease, applied to every lease. */
final class Leases
{
    /**
     * @internal Use Client::acquireAll().
     * @param list<Lease> $leases Sorted by name.
     */
    public function __construct(public readonly array $leases)
    {
    }

    public function check(): void
    {
        foreach ($this->leases as $lease) {
            $lease->check();
        }
    }

    public function refresh(?float $ttl = null): void
    {
        foreach ($this->leases as $lease) {
            $lease->refresh($ttl);
        }
    }

    /** Releases every lease, even if some fail. It then throws a loss in preference to any other failure. */
    public function release(): void
    {
        $failure = null;
        foreach (Lease::releaseAll($this->leases) as $e) {
            $failure = $failure instanceof LockLostException ? $failure : $e;
        }
        if ($failure !== null) {
            throw $failure;
        }
    }
}
