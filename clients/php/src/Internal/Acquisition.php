<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\LockHeldException;
use Holdfast\Exception\UnavailableException;

/**
 * One wait for a lock: a series of requests with the same request ID, and their cleanup.
 *
 * @internal
 */
final class Acquisition
{
    /** How long even a job with a short minimum hold time, or none, retries an outage. */
    public const MIN_JOB_RETRY_SECONDS = 3.0;

    /** Limits each request, so that proxies do not time out and a hung daemon is noticed. */
    private const MAX_POLL_SECONDS = 10.0;

    /** Limits the first request after a failover. If that did not wait at all, it would give up the queue position. */
    private const FIRST_POLL_SECONDS = 0.5;

    private readonly string $requestId;
    private readonly float $waitUntil;
    private readonly float $retryUntil;
    private readonly int $earlierUncertainAttempts;

    /** Whether a request may have left a queue entry or a grant. */
    private bool $queued = false;

    /** Whether the next request must not wait. The first does not, since a free lock then costs the daemon less. */
    private bool $skipWait = true;

    /** When the current outage began, or INF if there is none. */
    private float $outageStart = INF;

    /** Why the latest round of attempts failed, unless it met an outage. */
    private ?HoldfastException $lastAnswer = null;

    /**
     * @param string $name Includes the client's prefix.
     * @param array<string, mixed> $body The fields that are the same in every request.
     * @param \Closure(): list<string> $holding Returns the IDs of the caller's leases, for deadlock detection.
     * @param ?Hold $period As in Hold. It is renewed during the wait, and its loss ends the wait.
     */
    public function __construct(
        private readonly Transport $transport,
        private readonly string $name,
        private readonly LockOptions $options,
        private readonly string $path,
        private array $body,
        private readonly \Closure $holding,
        private readonly ?Hold $period,
    ) {
        $this->requestId = bin2hex(random_bytes(16));
        $this->body['request_id'] = $this->requestId;
        $this->body['ttl_ms'] = Time::positiveMillis('ttl', $options->ttl);
        $this->waitUntil = Time::now() + $options->wait;
        // After half of a job's minimum, another host could have run it and released the lock.
        $retryFor = $options->scheduled ? max($options->holdAtLeast / 2, self::MIN_JOB_RETRY_SECONDS) : 0.0;
        $this->retryUntil = max($this->waitUntil, Time::now() + $retryFor);
        $this->earlierUncertainAttempts = $transport->uncertainAttempts();
    }

    /**
     * Sends the request until it succeeds or the wait ends.
     *
     * @return array{?Response, mixed} A grant, or null and the stored result of an idempotency key.
     */
    public function run(): array
    {
        [$grant, $result] = Shutdown::guard($this->poll(...), $this->abandon(...));
        if ($grant === null && ($this->queued || $this->unanswered())) {
            $this->abandon(null);
        }

        return [$grant, $result];
    }

    private function poll(): array
    {
        while (true) {
            try {
                return $this->tryDaemons();
            } catch (LockHeldException $e) {
                $this->outageStart = INF;
                if (Time::now() >= $this->waitUntil) {
                    throw $e;
                }
            } catch (UnavailableException $e) {
                if ($e->paused || Transport::isOverload($e)) {
                    $this->outageStart = INF;
                }
                $until = $this->retryDeadline($e);
                if ($e->reason === 'full' || Time::now() >= $until) {
                    throw $e;
                }
                // The daemon may answer at once, so the next request must wait there, or this loop would poll it.
                $this->queued = $this->queued || Transport::isStoreDown($e);
                Time::backOff($until);
            }
        }
    }

    /** Returns when to stop retrying after the given failure. */
    private function retryDeadline(UnavailableException $e): float
    {
        if ($this->options->failsInOutage) {
            return min($this->retryUntil, $this->outageStart + $this->transport->timeout);
        }
        // No host can run a scheduled job during a pause, so giving up would skip the run.
        $scheduled = $this->options->wait == 0 && $this->options->holdAtLeast > 0;

        return $scheduled && $e->paused ? INF : $this->retryUntil;
    }

    /**
     * Makes a round of attempts. If the wait ends before a response, it throws the previous reason for waiting.
     * Otherwise one unanswered request would make a held lock or a pause pass for an outage.
     */
    private function tryDaemons(): array
    {
        $previous = $this->lastAnswer;
        try {
            return $this->transport->withFailover($this->attempt(...));
        } catch (LockHeldException | UnavailableException $e) {
            $outage = $e instanceof UnavailableException && $e->isOutage();
            $this->lastAnswer = $outage ? null : $e;
            $cutShort = $outage && $e->getCode() === 0 && $this->options->wait > 0 && Time::now() >= $this->waitUntil;
            throw $cutShort ? $previous ?? $e : $e;
        }
    }

    private function attempt(float $timeout): array
    {
        $this->transport->checkOpen();
        $this->period?->renewIfDue(0.0);
        $this->period?->check();
        $wait = min(Time::until($this->waitUntil), $this->longestPoll());
        if ($this->period !== null) {
            $wait = min($wait, $this->period->remaining() / 3); // this process cannot renew during a request
        }
        $this->skipWait = false;
        $body = $this->body;
        $body['wait_ms'] = Time::millis('wait', $wait);
        if ($wait > 0) {
            $this->queued = true;
            $body['holding'] = ($this->holding)() ?: null;
        }
        if ($this->unanswered()) {
            $body['unanswered'] = true;
        }
        $responseDue = Time::now() + $wait;
        try {
            $response = $this->transport->attempt($this->path, $body, $timeout, $wait);
        } catch (UnavailableException $e) {
            if (!Transport::isOverload($e) || $wait === 0.0) {
                // The time in a long poll does not count, because all may have been well until its last moment.
                $this->outageStart = min($this->outageStart, $responseDue, Time::now());
                throw $e;
            }
            // A daemon that has too many waiters refuses another even if the lock is free, so poll instead.
            Time::backOff($this->waitUntil);
            $this->skipWait = true;

            return $this->attempt($timeout);
        }
        if (isset($body['key'])) {
            if ($response->get('state') === 'done') {
                return [null, $response->get('result')];
            }
            $lease = ['interruptions' => $response->optional('interruptions')] + $response->get('lease');
            $response = new Response($lease, $response->sent, $response->received);
        }
        $this->queued = true; // in case the grant has expired on its way here, but not yet in the store

        return [$response->unexpired(), null];
    }

    private function longestPoll(): float
    {
        if ($this->skipWait) {
            return 0.0;
        }
        if ($this->transport->isResponsive()) {
            return self::MAX_POLL_SECONDS;
        }

        // In a long poll, a hung daemon would look like a held lock.
        return $this->queued ? self::FIRST_POLL_SECONDS : 0.0;
    }

    /** Reports whether a request got no response, and so may still reach a daemon. */
    private function unanswered(): bool
    {
        return $this->transport->uncertainAttempts() > $this->earlierUncertainAttempts;
    }

    /** Releases by request ID, unless the failure shows that nothing is left behind. */
    private function abandon(?\Throwable $cause): void
    {
        $this->transport->endAttempt();
        // After anything else, such as an exception from a signal handler, a grant may have been dropped.
        $refused = $cause instanceof LockHeldException || $cause instanceof UnavailableException;
        if ($refused && !$this->queued && !$this->unanswered()) {
            return;
        }
        $body = ['name' => $this->name, 'limit' => $this->options->mode, 'request_id' => $this->requestId];
        $body['unanswered'] = $this->unanswered();
        try {
            $this->transport->send('/v1/release', $body);
        } catch (HoldfastException) {
            // The entry is gone or will expire.
        }
    }
}
