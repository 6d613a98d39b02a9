<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\LockHeldException;
use Holdfast\Exception\LockLostException;
use Holdfast\Exception\UnavailableException;

/**
 * One wait for a lock or a set of locks: a series of requests with the same request ID, and their cleanup.
 *
 * @internal
 */
final class Acquisition
{
    /** How long even a job with a short minimum hold time, or none, retries an outage. */
    private const MIN_JOB_RETRY_SECONDS = 3.0;

    /** Limits each request, so that proxies do not time out and a hung daemon is noticed. */
    private const LONG_POLL_SECONDS = 10.0;
    private const SHORT_POLL_SECONDS = 0.5;

    /** How long a call retries before it logs a warning. */
    private const QUIET_SECONDS = 5.0;

    private readonly string $requestId;
    private readonly int $earlierUncertainAttempts;

    /** How long a job retries even if its wait has ended. It is 0 for any other call. */
    private readonly float $retryFor;

    /** Whether a request may have left a queue entry or a grant. */
    private bool $queued = false;

    /** When the current outage began, or INF if there is none. */
    private float $outageStart = INF;

    // Only prepareRetry() changes these.
    private WaitState $state = WaitState::Trying;
    private ?HoldfastException $lastFailure = null; // of the latest round
    private float $waitUntil; // for the current lock of a set
    private int $acquired = 0; // the locks of a set that come before the current one
    private float $giveUpAt; // unless the lock is held
    private int $retries = 0;
    private float $warnAt;

    /**
     * @param string $name Includes the client's prefix. For a set, it is the first of the field "names".
     * @param array<string, mixed> $body The fields that are the same in every request.
     * @param \Closure(): ?list<string> $holding Returns the IDs of the caller's leases, or null if the wait cannot be
     *     part of a deadlock.
     * @param ?Hold $period As in Hold. It is renewed during the wait, and its loss ends the wait.
     */
    public function __construct(
        private readonly Transport $transport,
        private readonly string $name,
        private readonly LockOptions $options,
        private readonly RetryPolicy $retry,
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
        $this->retryFor = $retry === RetryPolicy::ScheduledJob
            ? max($options->holdAtLeast / 2, self::MIN_JOB_RETRY_SECONDS)
            : 0.0;
        $this->giveUpAt = max($this->waitUntil, Time::now() + $this->retryFor);
        $this->warnAt = Time::now() + self::QUIET_SECONDS;
        $this->earlierUncertainAttempts = $transport->uncertainAttempts();
    }

    /**
     * Sends the request until it succeeds or the wait ends.
     *
     * @return array{Response|list<Response>|null, mixed} A grant, the grants of a set, or null and the stored result of
     *     an idempotency key.
     * @throws LockLostException If a set has missed or lost a lock, and must start over.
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
                return $this->makeRound();
            } catch (LockHeldException | UnavailableException $e) {
                $this->prepareRetry($e);
            }
        }
    }

    /** Asks one daemon after another, until one of them grants the lock or reports it as held. */
    private function makeRound(): array
    {
        // A job gets all attempts in every round, because it skips a run if its last round fails.
        $minAttempts = match ($this->state) {
            WaitState::Trying => Transport::MIN_ATTEMPTS,
            WaitState::Waiting => 1,
            WaitState::Retrying => $this->retry === RetryPolicy::ScheduledJob ? Transport::MIN_ATTEMPTS : 1,
        };

        return $this->transport->withFailover($this->attempt(...), $minAttempts);
    }

    /** Waits until the next round is due, or throws if there should be none. */
    private function prepareRetry(LockHeldException | UnavailableException $failure): void
    {
        $previous = $this->lastFailure;
        $this->lastFailure = $failure;
        if ($failure instanceof LockHeldException && $failure->acquired > $this->acquired) {
            // Each lock of a set has its own wait.
            $this->acquired = $failure->acquired;
            $this->waitUntil = Time::now() - $failure->waited + $this->options->wait;
            $this->giveUpAt = $this->waitUntil;
        }
        if ($failure instanceof LockHeldException && Time::now() < $this->waitUntil) {
            $this->state = WaitState::Waiting;
            $this->outageStart = INF;

            return;
        }
        if ($failure instanceof LockHeldException || $failure->reason === 'full') {
            throw $failure;
        }

        if ($failure->paused && $this->options->wait == 0 && $this->options->holdAtLeast > 0) {
            // No host can run a scheduled job during a pause, so giving up would skip the run.
            $this->giveUpAt = Time::now() + max($this->retryFor, self::MIN_JOB_RETRY_SECONDS);
        }
        if (Time::now() >= $this->giveUpAt) {
            // A last round that went unanswered or hit a limit does not show that the holder or the pause is gone.
            $inconclusive = ($failure->isOutage() && $failure->getCode() === 0) || Transport::isOverload($failure);
            $wasOutage = $previous instanceof UnavailableException && $previous->isOutage();
            throw $inconclusive && $previous !== null && !$wasOutage ? $previous : $failure;
        }
        $deadline = $this->retry === RetryPolicy::FailInOutage ? $this->limitOutage($failure) : $this->giveUpAt;

        $this->state = Transport::isOverload($failure) ? WaitState::Trying : WaitState::Retrying;
        // Otherwise a wrong URL would look like a held lock. A pause is known to last, so it is reported at once.
        if (Time::now() >= $this->warnAt || ($failure->paused && $this->warnAt !== INF)) {
            $this->warnAt = INF;
            $subject = isset($this->body['names']) ? "the set with lock $this->name" : "lock $this->name";
            $this->transport->warn("$subject is unavailable, retrying: {$failure->getMessage()}");
        }
        Time::backOff($deadline, $this->retries);
        $this->retries++;
    }

    /** Returns when an outage will have lasted for the client's timeout, or throws the failure if it already has. */
    private function limitOutage(UnavailableException $failure): float
    {
        // A pause or a limit passes by itself, but a rejected password or certificate does not.
        if (!$failure->isOutage() && $failure->reason !== 'denied') {
            $this->outageStart = INF;
        }
        $deadline = $this->outageStart + $this->transport->timeout;

        return Time::now() < $deadline ? $deadline : throw $failure;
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
        $body = $this->body;
        $body['wait_ms'] = Time::millis('wait', $wait);
        if ($wait > 0) {
            $this->queued = true;
            $body['holding'] = ($this->holding)();
        }
        if (isset($body['names'])) {
            $body['try_first'] ??= $this->acquired; // so the daemon is soon back in the queue of the current lock
            $timeout += Transport::timeForSet(count($body['names']));
        }
        if ($this->unanswered()) {
            $body['unanswered'] = true;
        }
        $responseDue = Time::now() + $wait;
        try {
            $response = $this->transport->attempt($this->path, $body, $timeout, $wait);
        } catch (UnavailableException $e) {
            // The time in a long poll does not count, because all may have been well until its last moment.
            $this->outageStart = min($this->outageStart, $responseDue, Time::now());
            throw $e;
        }
        if (isset($body['key'])) {
            if ($response->get('state') === 'done') {
                return [null, $response->get('result')];
            }
            $lease = ['interruptions' => $response->optional('interruptions')] + $response->get('lease');
            $response = new Response($lease, $response->sent, $response->received);
        }
        $this->queued = true; // in case the grant has come too late to be used

        if (isset($body['names'])) {
            $grant = fn (array $lease) => (new Response($lease, $response->sent, $response->received))->timely();

            return [array_map($grant, $response->get('locks')), null];
        }

        return [$response->timely(), null];
    }

    private function longestPoll(): float
    {
        if ($this->state === WaitState::Trying) {
            return 0.0;
        }
        // In a long poll, a hung daemon would look like a held lock.
        $isLong = $this->state === WaitState::Waiting && $this->transport->isResponsive();

        return $isLong ? self::LONG_POLL_SECONDS : self::SHORT_POLL_SECONDS;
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
        $names = $this->body['names'] ?? null;
        $refused = match (true) {
            $cause instanceof LockHeldException => $cause->acquired === 0,
            $cause instanceof UnavailableException => $names === null, // a set may have its first locks
            default => false,
        };
        if ($refused && !$this->queued && !$this->unanswered()) {
            return;
        }
        $body = ['limit' => $this->options->mode, 'request_id' => $this->requestId];
        $body['unanswered'] = $this->unanswered();
        try {
            if ($names === null) {
                $this->transport->send('/v1/release', ['name' => $this->name] + $body);
            } else {
                (new SetRelease($this->transport, 'names', $names, $body))->send(0.0);
            }
        } catch (HoldfastException) {
            // The entry is gone or will expire.
        }
    }
}
