<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\HoldfastException;

/**
 * Reports one run of a scheduled job. A failure to do so never fails the job.
 *
 * @internal
 */
final class JobRecord
{
    /** Limits how long the report of the start can delay the job. */
    private const START_TIMEOUT_SECONDS = 3.0;

    private const MAX_DETAIL_BYTES = 200;

    /**
     * @param string $name Includes the client's prefix.
     * @param array<string, mixed> $run The fields that are known before the run.
     */
    public function __construct(
        private readonly Transport $transport,
        private readonly string $name,
        private array $run,
    ) {
    }

    /** Calls $work and records that. The end is reported before the release, or the run would look interrupted. */
    public function perform(Hold $hold, callable $work): void
    {
        $this->run += ['id' => bin2hex(random_bytes(8)), 'token' => (string) $hold->token, 'started_at' => self::now()];
        try {
            $body = ['name' => $this->name, 'run' => $this->run + ['outcome' => 'running']];
            $this->transport->attempt('/v1/jobs/record', $body, self::START_TIMEOUT_SECONDS);
        } catch (HoldfastException) {
            // The report of the end repeats everything.
        }
        Shutdown::guard(
            $work,
            fn (?\Throwable $cause) => $this->finish($cause?->getMessage() ?? 'the script ended during the run'),
        );
        // The work may have released its lease itself, which is no failure.
        $this->finish($hold->leases > 0 ? $hold->problem()?->getMessage() : null);
    }

    /** @param ?string $failure Why the run failed, or null if it succeeded. */
    private function finish(?string $failure): void
    {
        $run = $this->run + ['ended_at' => self::now(), 'outcome' => $failure === null ? 'succeeded' : 'failed'];
        if ($failure !== null) {
            // Neither the message nor its first bytes need be valid UTF-8.
            $detail = json_encode(substr($failure, 0, self::MAX_DETAIL_BYTES), JSON_INVALID_UTF8_IGNORE);
            $run['detail'] = json_decode($detail);
        }
        try {
            $this->transport->send('/v1/jobs/record', ['name' => $this->name, 'run' => $run]);
        } catch (HoldfastException $e) {
            if ($e->getCode() !== 501) { // the store keeps no records
                $this->transport->warn("cannot record the run of job $this->name: {$e->getMessage()}");
            }
        }
    }

    private static function now(): string
    {
        return (new \DateTimeImmutable())->format(DATE_RFC3339_EXTENDED);
    }
}
