<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\LockLostException;
use Holdfast\Exception\UnavailableException;

/**
 * The release of several locks in one request, which is repeated for those that a daemon could not release.
 *
 * @internal
 */
final class SetRelease
{
    /** @var array<int, ?HoldfastException> The outcome for each lock that is no longer pending. */
    private array $outcomes = [];

    /** @var array<int, true> The locks whose release may have taken effect, although the daemon reported a failure. */
    private array $uncertain = [];

    private readonly int $earlierUncertainAttempts;

    /**
     * @param string $field Either "ids" or "names".
     * @param array<int, string> $pending The lease IDs, or the sorted names, as a list.
     * @param array<string, mixed> $body The other fields of the request.
     */
    public function __construct(
        private readonly Transport $transport,
        private readonly string $field,
        #[\SensitiveParameter] private array $pending,
        private readonly array $body = [],
    ) {
        $this->earlierUncertainAttempts = $transport->uncertainAttempts();
    }

    /**
     * Releases the locks, and retries an outage for the given number of seconds.
     *
     * @return array<int, ?HoldfastException> For the index of each lock, why it was not released, or null.
     */
    public function send(float $retryFor): array
    {
        try {
            $this->transport->withRetries($this->attempt(...), $retryFor);
        } catch (HoldfastException $e) {
            $this->outcomes += array_map(fn () => $e, $this->pending);
        }

        return $this->outcomes;
    }

    /** @throws UnavailableException If a lock is still pending afterward. */
    private function attempt(float $timeout): void
    {
        $body = [$this->field => array_values($this->pending)] + $this->body;
        $timeout += Transport::timeForSet(count($this->pending));
        $results = $this->transport->attempt('/v1/release-many', $body, $timeout)->get('locks');
        $wasUnanswered = $this->transport->uncertainAttempts() > $this->earlierUncertainAttempts;
        $unavailable = null;
        foreach (array_combine(array_keys($this->pending), $results) as $i => $result) {
            $status = $result['status'];
            $failure = $status === 204 ? null : Response::failure($status, $result, "status $status");
            if ($failure instanceof UnavailableException) {
                $unavailable = $failure;
                $this->uncertain += $status === 503 ? [$i => true] : [];
                continue;
            }
            // After an uncertain attempt, assume that it was the one that released the lock.
            $wasReleased = $failure instanceof LockLostException && ($wasUnanswered || isset($this->uncertain[$i]));
            $this->outcomes[$i] = $wasReleased ? null : $failure;
            unset($this->pending[$i]);
        }
        if ($unavailable !== null) {
            throw $unavailable;
        }
    }
}
