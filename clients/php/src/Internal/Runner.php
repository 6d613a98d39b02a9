<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Client;
use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\LockHeldException;
use Holdfast\Exception\LockLostException;
use Holdfast\Lease;
use Holdfast\Leases;

/**
 * Runs the application's callbacks under their locks. For those of once(), see Run.
 *
 * @internal
 */
final class Runner
{
    /** The statuses with which a daemon refuses every start of a job: an invalid value, or an unsuitable store. */
    private const REFUSALS = [400, 422, 501];

    public function __construct(
        private readonly Transport $transport,
        private readonly Acquirer $acquirer,
        private readonly Names $names,
    ) {
    }

    /** Calls $work and releases the lease, as Client::withLock() describes. */
    public function runAndRelease(Lease|Leases $lease, callable $work): mixed
    {
        $pid = getmypid();
        $result = Shutdown::guard(fn () => $work($lease), fn () => $lease->release());
        try {
            if (getmypid() === $pid) {
                $lease->release();
            }
        } catch (LockLostException $e) {
            $this->transport->checkOpen();
            throw $e;
        } catch (HoldfastException) {
            // The work is done, the failure has been logged, and the lock expires.
        }

        return $result;
    }

    /**
     * Runs a job with $oncePer, which takes two locks. The first belongs to the period's idempotency key, whose result
     * records the success. The second is the job's own, and keeps the runs of two periods from overlapping.
     */
    public function performJobOnce(
        string $name,
        callable $work,
        LockOptions $options,
        array $job,
        Period $period,
    ): bool {
        $key = 'jobs/' . Names::check($name) . "/$period->name";
        try {
            [$periodHold] = $this->acquirer->beginRun($key, $options, RetryPolicy::ScheduledJob, $period->retention());
        } catch (LockHeldException) {
            return false;
        } catch (HoldfastException $e) {
            $this->recordRefusal($name, $options, $job, $e);
            throw $e;
        }
        if ($periodHold === null) {
            $this->transport->info("$key has already succeeded; skipped");

            return false;
        }
        $run = new Run($this->transport, $periodHold);

        // These flags decide how the period is recorded. The type of an exception cannot, because $work may have made
        // calls to this client that throw the same types.
        $started = false;
        $succeeded = false;
        $workInPeriod = function (Lease $lease) use ($work, $periodHold, &$started, &$succeeded): void {
            // Renew now: the work expects a full TTL, and the wait for the job's lock may have used some of it.
            $periodHold->renewIfDue(INF);
            $periodHold->check();
            $periodHold->startHoldTime();
            $started = true;
            $work($lease);
            $succeeded = true;
        };
        $endPeriod = function () use ($run, &$started, &$succeeded): void {
            if ($succeeded) {
                $run->complete(null);
            } elseif ($started) {
                $run->interrupt();
            } else {
                $run->withdraw();
            }
        };
        $perform = fn () => $this->performJob($name, $workInPeriod, $options, $job, $periodHold);

        return Shutdown::ensure($perform, $endPeriod);
    }

    /** Runs and records a job, or returns false if its lock is held. For $job and $period, see Hold. */
    public function performJob(string $name, callable $work, LockOptions $options, array $job, ?Hold $period): bool
    {
        try {
            $hold = $this->acquirer->obtain($name, $options, RetryPolicy::ScheduledJob, $job, $period);
        } catch (LockHeldException) {
            return false;
        } catch (HoldfastException $e) {
            $this->recordRefusal($name, $options, $job, $e);
            throw $e;
        }
        $fail = fn (?\Throwable $cause) => $hold->endJob($cause?->getMessage() ?? 'the script ended during the run');
        $this->runAndRelease(new Lease($hold), function (Lease $lease) use ($work, $hold, $fail): void {
            Shutdown::guard(fn () => $work($lease), $fail);
            $hold->endJob(null);
        });

        return true;
    }

    /** Records a start that was refused as a failed run. An outage does not count: another host may run the job. */
    private function recordRefusal(string $name, LockOptions $options, array $job, HoldfastException $cause): void
    {
        if (!in_array($cause->getCode(), self::REFUSALS, true)) {
            return;
        }
        $now = (new \DateTimeImmutable())->format(DATE_RFC3339_EXTENDED);
        $run = [
            'id' => bin2hex(random_bytes(6)),
            'label' => $options->label ?? Client::defaultLabel(),
            'started_at' => $now,
            'ended_at' => $now,
            'outcome' => 'failed',
            'detail' => "rejected: {$cause->getMessage()}",
            'expect_ms' => $job['expect_ms'],
        ];
        try {
            $this->transport->send('/v1/jobs/record', ['name' => $this->names->full($name), 'run' => $run]);
        } catch (HoldfastException) {
            // The refusal matters more, and the store may be unable to keep records.
        }
    }
}
