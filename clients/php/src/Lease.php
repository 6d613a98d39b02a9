<?php

declare(strict_types=1);

namespace Holdfast;

use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\LockLostException;
use Holdfast\Exception\UnavailableException;
use Holdfast\Internal\Response;
use Holdfast\Internal\Time;
use Holdfast\Internal\Transport;

/**
 * A hold on a lock, valid until a deadline on this process's monotonic clock.
 *
 * Nothing renews or releases a lease automatically. It expires after its TTL unless you call refresh().
 */
final class Lease
{
    public readonly string $name;

    /** The fencing token, an unsigned 64-bit number in decimal, or "0" if the store has no fencing. */
    public readonly string $token;

    private readonly float $holdUntil;
    private string $id;
    private float $deadline;
    private bool $released = false;

    /** @internal Use Client::acquire(). */
    public function __construct(private readonly Transport $transport, Response $grant, float $holdAtLeast = 0.0)
    {
        $this->name = $grant->get('name');
        $this->token = $grant->get('token');
        $this->id = $grant->get('id');
        $this->deadline = $grant->deadline();
        $this->holdUntil = $grant->received + $holdAtLeast;
    }

    /** Returns the secret that another process can pass to Client::adopt(). */
    public function id(): string
    {
        return $this->id;
    }

    /** Returns the seconds until the deadline, or 0 if the lease has ended. Sends no request. */
    public function remaining(): float
    {
        return $this->released ? 0.0 : Time::until($this->deadline);
    }

    /** Reports whether the lease is neither lost nor released. Sends no request. */
    public function isValid(): bool
    {
        return $this->remaining() > 0;
    }

    /** @throws LockLostException Unless the lease is valid. Sends no request. */
    public function check(): void
    {
        if (!$this->isValid()) {
            throw new LockLostException("lock $this->name was " . ($this->released ? 'released' : 'lost'));
        }
    }

    /**
     * Like isValid(), but first asks a daemon whether the lock was released elsewhere. It does not extend the lease.
     * If the store is unavailable or lacks listing or fencing, only the deadline applies.
     */
    public function verify(): bool
    {
        if ($this->isValid() && $this->token !== '0') {
            try {
                $holders = $this->sendBeforeDeadline('/v1/lock?name=' . rawurlencode($this->name))->get('holders');
                $tokens = array_column($holders, 'token');
                if (count($tokens) === count($holders) && !in_array($this->token, $tokens, true)) {
                    $this->deadline = -INF;
                }
            } catch (HoldfastException) {
                // The confirmed deadline stands.
            }
        }

        return $this->isValid();
    }

    /**
     * Extends the lease. It never shortens it. Blocks until a daemon responds or all have failed.
     *
     * @param ?float $ttl The new TTL in seconds. The default is the previous one.
     * @throws LockLostException If the lease has ended.
     * @throws UnavailableException If no daemon responded. The previous deadline still applies.
     */
    public function refresh(?float $ttl = null): void
    {
        $body = ['id' => $this->id, 'ttl_ms' => $ttl === null ? null : Time::positiveMillis('ttl', $ttl)];
        try {
            $response = $this->sendBeforeDeadline('/v1/renew', $body);
        } catch (LockLostException $e) {
            $this->deadline = -INF;
            throw $e;
        } finally {
            $this->check(); // a late response must not revive the lease
        }
        $this->id = $response->get('id');
        $this->deadline = max($this->deadline, $response->deadline());
    }

    private function sendBeforeDeadline(string $path, ?array $body = null): Response
    {
        return $this->transport->withFailover(function () use ($path, $body): Response {
            $this->check();

            // Leave time to try another daemon.
            $timeout = min($this->transport->timeout, $this->remaining() / 2);
            try {
                return $this->transport->attempt($path, $body, $timeout);
            } catch (LockLostException | UnavailableException $e) {
                throw $e;
            } catch (HoldfastException $e) {
                // Unless the request is invalid or unsupported, another daemon may succeed.
                $final = in_array($e->getCode(), [422, 501], true);
                throw $final ? $e : new UnavailableException($e->getMessage(), $e->getCode(), $e);
            }
        });
    }

    /**
     * Ends the lease. The lock is freed now, or when the minimum hold time has passed. Blocks only for the request.
     * Later calls do nothing.
     *
     * @throws LockLostException If the lease had been lost, so the work may have been unprotected.
     * @throws UnavailableException If no daemon responded. The lock expires within its TTL.
     */
    public function release(): void
    {
        if ($this->released) {
            return;
        }
        $lost = !$this->isValid();
        $this->markReleased();

        // Send the request even after a loss, because the store may still have the hold.
        $uncertain = $this->transport->uncertainAttempts();
        $delay = Time::millis('holdAtLeast', Time::until($this->holdUntil));
        try {
            $this->transport->send('/v1/release', ['id' => $this->id, 'delay_ms' => $delay]);
        } catch (LockLostException) {
            // After an uncertain attempt, assume that it was the one that released the lock.
            $lost = $lost || $this->transport->uncertainAttempts() === $uncertain;
        } finally {
            if ($lost) {
                throw new LockLostException("lock $this->name was lost");
            }
        }
    }

    /** @internal Ends the lease in this process only. */
    public function markReleased(): void
    {
        $this->released = true;
    }

    public function __serialize(): array
    {
        throw new \LogicException('a lease cannot be serialized; pass its id() to Client::adopt()');
    }
}
