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
    /** Limits each request, so that proxies do not time out and a hung daemon is noticed. */
    private const MAX_POLL_SECONDS = 10.0;

    private readonly string $requestId;
    private readonly float $waitUntil;
    private readonly int $earlierUncertainAttempts;

    /** Whether a completed request may have left a queue entry or a grant. */
    private bool $queued = false;

    private bool $first = true;

    public function __construct(
        private readonly Transport $transport,
        private readonly string $name,
        private readonly int $limit,
        private readonly float $wait,
    ) {
        if (!($wait >= 0)) {
            throw new \InvalidArgumentException("wait is $wait seconds; it must be zero or more");
        }
        $this->requestId = bin2hex(random_bytes(16));
        $this->waitUntil = Time::now() + $wait;
        $this->earlierUncertainAttempts = $transport->uncertainAttempts();
    }

    /**
     * Sends the request until it succeeds or the wait ends.
     *
     * @param array<string, mixed> $body
     * @return array{?Response, mixed} A grant, or null and the stored result of an idempotency key.
     */
    public function run(string $path, array $body): array
    {
        $body['request_id'] = $this->requestId;
        $body['label'] ??= gethostname() . ':' . getmypid();
        $grant = null;
        try {
            [$grant, $result] = $this->poll($path, $body);

            return [$grant, $result];
        } catch (LockHeldException | UnavailableException $e) {
            throw $e;
        } catch (\Throwable $e) {
            $this->queued = true; // for example, a signal handler threw while the grant was in flight
            throw $e;
        } finally {
            if ($grant === null && ($this->queued || $this->unanswered())) {
                $this->abandon();
            }
        }
    }

    private function poll(string $path, array $body): array
    {
        while (true) {
            try {
                return $this->transport->withFailover(fn () => $this->attempt($path, $body));
            } catch (LockHeldException $e) {
                $this->queued = $this->wait > 0;
                if (Time::now() >= $this->waitUntil) {
                    throw $e;
                }
            } catch (UnavailableException $e) {
                // No host can run a scheduled job during a pause, so giving up would skip the run.
                $scheduled = $this->wait == 0 && ($body['hold_at_least_ms'] ?? 0) > 0;
                $until = $scheduled && $e->paused ? INF : $this->waitUntil;
                if (Time::now() >= $until) {
                    throw $e;
                }
                Time::backOff($until);
            }
        }
    }

    private function attempt(string $path, array $body): array
    {
        // A free lock costs the daemon less if the request does not wait.
        $wait = $this->first ? 0.0 : min(Time::until($this->waitUntil), self::MAX_POLL_SECONDS);
        $this->first = false;
        $body['wait_ms'] = Time::millis('wait', $wait);
        if ($this->unanswered()) {
            $body['unanswered'] = true;
        }
        $response = $this->transport->attempt($path, $body, $wait + $this->transport->timeout);
        if (isset($body['key'])) {
            if ($response->get('state') === 'done') {
                return [null, $response->get('result')];
            }
            $response = new Response($response->get('lease'), $response->sent, $response->received);
        }

        return [$response->unexpired(), null];
    }

    /** Reports whether a request got no response, and so may still reach a daemon. */
    private function unanswered(): bool
    {
        return $this->transport->uncertainAttempts() > $this->earlierUncertainAttempts;
    }

    /** Releases by request ID. */
    private function abandon(): void
    {
        $body = ['name' => $this->name, 'limit' => $this->limit, 'request_id' => $this->requestId];
        $body['unanswered'] = $this->unanswered();
        try {
            $this->transport->send('/v1/release', $body);
        } catch (HoldfastException) {
            // The entry is gone or will expire.
        }
    }
}
