<?php

declare(strict_types=1);

namespace Holdfast;

use Holdfast\Exception\HeldTooLongException;
use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\LockLostException;
use Holdfast\Exception\UnavailableException;
use Holdfast\Internal\Hold;

/**
 * A hold on a lock, valid until a deadline on this process's monotonic clock.
 *
 * It is renewed until it is released or the script ends. With autoRenew: false, it expires after its TTL unless you
 * call refresh().
 */
final class Lease
{
    /** The lock's name, without the client's prefix. An adopted lock outside that prefix has its full name. */
    public readonly string $name;

    /** The fencing token, or 0 if the store has no fencing. */
    public readonly int $token;

    /**
     * In once(), how many earlier runs of the key began but recorded no outcome. In a job with oncePer, how many
     * earlier runs in this period began but recorded no success. For any other lease, it is 0.
     *
     * Each may have had its effect, or may still be running, so look for that effect before causing it again. The count
     * starts over if the key is forgotten, or if its record expires or is lost by the store.
     */
    public readonly int $interruptions;

    private bool $released = false;

    /** Whether this lease counts toward its hold's $renewedLeases. */
    private bool $renewed = false;

    /**
     * @internal Use Client::acquire().
     * @param bool $inTransaction Whether the lease was obtained with that option.
     */
    public function __construct(private readonly Hold $hold, private readonly bool $inTransaction = false)
    {
        $this->name = $hold->name;
        $this->token = $hold->token;
        $this->interruptions = ($hold->period ?? $hold)->interruptions;
        $hold->leases++;
    }

    /** Returns the secret that Client::adopt() accepts. To stop using the lease as well, call detach() instead. */
    public function id(): string
    {
        return $this->hold->id();
    }

    /**
     * Ends the lease but leaves the lock taken. Returns the secret that another process, in any language, can adopt
     * before the TTL elapses. It ends any renewal. Only an adopted lease sends a request, to free the handle for that
     * process.
     *
     * @throws LockLostException Unless the lease is valid.
     * @throws \LogicException If the lease is reentered, belongs to once() or a job, or has a hold time.
     */
    public function detach(): string
    {
        $this->check();

        return $this->hold->detach();
    }

    /** Returns the seconds until the deadline, or 0 if the lease is not valid. Sends no request. */
    public function remaining(): float
    {
        return $this->isValid() ? min($this->hold->remaining(), $this->hold->period?->remaining() ?? INF) : 0.0;
    }

    /** Reports whether check() would succeed. Sends no request. */
    public function isValid(): bool
    {
        return !$this->released && $this->hold->problem() === null && $this->hold->period?->problem() === null;
    }

    /**
     * Sends no request. If the lease is being renewed, it reports a forced release once a renewal has found that.
     *
     * @throws HeldTooLongException If the maximum hold time has elapsed.
     * @throws LockLostException If the lease was lost or released, or the client is closed.
     */
    public function check(): void
    {
        if ($this->released) {
            throw new LockLostException("lock $this->name was released");
        }
        $this->hold->check();
        $this->hold->period?->check();
    }

    /**
     * Like isValid(), but first asks a daemon whether the lock was released elsewhere. It does not extend the lease.
     * If the store is unavailable or lacks listing or fencing, only the deadline applies.
     */
    public function verify(): bool
    {
        if ($this->isValid()) {
            $this->hold->verify();
            $this->hold->period?->verify();
        }

        return $this->isValid();
    }

    /**
     * Extends the lease. It never shortens it. Blocks until a daemon confirms that, all have failed, or the lease ends.
     *
     * @param ?float $ttl The new TTL in seconds, also for later renewals. The default is the previous one.
     * @throws LockLostException As for check(), and if the store no longer has the lease.
     * @throws UnavailableException If no daemon responded. The previous deadline still applies.
     */
    public function refresh(?float $ttl = null): void
    {
        $this->check();
        $this->hold->refresh($ttl);
        $this->hold->period?->refresh($ttl);
    }

    /**
     * Ends the lease. With the last lease on it, the lock is freed now, or when the minimum hold time has passed.
     * Blocks for the request, which in an outage is retried for the client's timeout. Later calls do nothing.
     *
     * @throws LockLostException If the lease had been lost or held too long, so the work may have been unprotected.
     * @throws UnavailableException If no daemon responded. The lock expires within its TTL.
     */
    public function release(): void
    {
        if ($this->released) {
            return;
        }
        $this->released = true;
        $this->hold->leave($this->renewed);
    }

    /**
     * @internal Like release() for leases of one client, with one request for those that need no more.
     * @param list<self> $leases
     * @return list<HoldfastException> What release() would have thrown.
     */
    public static function releaseAll(array $leases): array
    {
        $together = [];
        $failures = [];
        foreach (array_reverse($leases) as $lease) {
            if (count($leases) > 1 && !$lease->released && $lease->hold->canLeaveTogether()) {
                $lease->released = true;
                $together[] = $lease->hold;
                continue;
            }
            try {
                $lease->release();
            } catch (HoldfastException $e) {
                $failures[] = $e;
            }
        }

        return [...$failures, ...array_filter(Hold::leaveTogether($together))];
    }

    /**
     * @internal Asks for renewal until this lease is released.
     * @return list<Hold> The holds that need a renewer for that.
     */
    public function requestRenewal(): array
    {
        if ($this->released) {
            return [];
        }
        // A hold that was granted with a renewer keeps it until its last lease ends, and needs no count.
        if (!$this->renewed && ($this->hold->lacksRenewer() || $this->hold->renewedLeases > 0)) {
            $this->renewed = true;
            $this->hold->renewedLeases++;
        }

        return array_values(array_filter([$this->hold, $this->hold->adoption], fn (?Hold $h) => $h?->lacksRenewer()));
    }

    /** @internal Reports whether the lease may be released before a transaction that is open now has ended. */
    public function mayEndInTransaction(): bool
    {
        return $this->inTransaction || $this->hold->leases > 1 || $this->hold->options?->mode > 1;
    }

    public function __serialize(): array
    {
        throw new \LogicException('a lease cannot be serialized; pass the result of detach() to Client::adopt()');
    }
}
