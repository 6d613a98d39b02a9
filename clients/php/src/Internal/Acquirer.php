<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Client;
use Holdfast\Exception\DeadlockException;
use Holdfast\Exception\LockHeldException;
use Holdfast\Exception\LockLostException;
use Holdfast\Exception\UnavailableException;
use Holdfast\Lease;
use Holdfast\Leases;

/**
 * Obtains a client's holds, gives them their renewers, and keeps track of them. Names exclude the prefix.
 *
 * @internal
 */
final class Acquirer
{
    /** How long a renewed adoption lock outlasts a crash. It is the default TTL in the other languages. */
    private const ADOPTION_TTL = 30.0;

    /**
     * The shortest wait with which a set first tries all of its locks together, as in Go's package internal/lockset.
     * Two sets can each get a lock that the other misses, and both would fail unless one waits for the other's release.
     */
    private const MIN_WAIT_TO_TRY_TOGETHER = 1.0;

    private readonly Holdings $holdings;

    /** @var \WeakMap<Hold, true> Every hold of this client. $holdings omits those acquired with tracked: false. */
    private \WeakMap $holds;

    public function __construct(
        private readonly Transport $transport,
        private readonly Names $names,
        private readonly Renewers $renewers,
    ) {
        $this->holdings = new Holdings();
        $this->holds = new \WeakMap();
    }

    public function acquire(string $name, LockOptions $options, RetryPolicy $retry = RetryPolicy::WithinWait): Lease
    {
        return $this->lease($this->obtain($name, $options, $retry), $options);
    }

    /** Returns a new lease on a hold. If that is reentered, it may not have the renewer that the options ask for. */
    public function lease(Hold $hold, LockOptions $options): Lease
    {
        $lease = new Lease($hold, $options->inTransaction);
        if ($options->autoRenew) {
            Shutdown::guard(fn () => $this->renewers->keepAlive([$lease]), fn () => $lease->release());
        }

        return $lease;
    }

    /** @param list<string> $names Sorted, and without duplicates. */
    public function acquireAll(array $names, LockOptions $options): Leases
    {
        foreach ($names as $name) {
            $this->checkTransaction($name, $options);
        }
        $giveUpAt = Time::now() + $options->wait * count($names);
        $together = $options->wait >= self::MIN_WAIT_TO_TRY_TOGETHER;
        while (true) {
            $leases = new \ArrayObject();
            try {
                Shutdown::guard(
                    fn () => $this->obtainAll($names, $options, $together, $leases),
                    fn () => (new Leases($leases->getArrayCopy()))->release(),
                );

                return new Leases($leases->getArrayCopy());
            } catch (LockLostException $e) {
                if (!$together && Time::now() >= $giveUpAt) {
                    $message = "a lock was lost before all were acquired; use a longer TTL: {$e->getMessage()}";
                    throw new UnavailableException($message, reason: 'refused'); // the store is granting locks
                }
                $together = false; // only a set that takes its locks in order can wait for them
            }
        }
    }

    /** Reenters or acquires a lock, and starts its hold time. For $job and $period, see Hold. */
    public function obtain(
        string $name,
        LockOptions $options,
        RetryPolicy $retry = RetryPolicy::WithinWait,
        ?array $job = null,
        ?Hold $period = null,
    ): Hold {
        $this->transport->checkOpen();
        $this->checkTransaction($name, $options);
        $hold = $this->holdings->reenter($name, $options);
        if ($hold === null) {
            $request = fn (\Closure $renew) => $renew($this->obtainNew($name, $options, $retry, $job, $period));
            $hold = $this->renewers->during($options, 1, $request);
            $hold->startHoldTime();
        }

        return $hold;
    }

    /**
     * Waits until this client may run an idempotency key, or the key has a result.
     *
     * @param array<string, mixed> $body Further fields of the request.
     * @return array{?Hold, mixed} The hold of the new run, or null and the stored result.
     */
    public function beginRun(
        string $key,
        LockOptions $options,
        RetryPolicy $retry,
        float $retention,
        array $body = [],
    ): array {
        $this->transport->checkOpen();
        $name = 'once/' . Names::check($key);
        $this->checkTransaction($name, $options);
        $this->holdings->reenter($name, $options); // throws if the work has asked for its own key
        $body += [
            'key' => $key,
            'prefix' => $this->names->prefix,
            'retention_ms' => Time::positiveMillis('retention', $retention),
        ];

        $begin = function (\Closure $renew) use ($name, $options, $retry, $body): array {
            [$grant, $result] = $this->request($this->names->full($name), $options, $retry, $body);

            return [$grant === null ? null : $renew($this->newHold($grant, $options, tracked: true)), $result];
        };

        // A replay needs no renewer, so one that is known to work is started only once the run has begun.
        return $options->autoRenew && RenewalProcess::delay($options->ttl / 3) > 0
            ? $begin($this->renewOrWithdraw(...))
            : $this->renewers->during($options, 1, $begin);
    }

    /** Starts a renewer for the hold of a new run. If that fails, the run ends as if it had never begun. */
    private function renewOrWithdraw(Hold $hold): Hold
    {
        $start = function () use ($hold): void {
            $this->renewers->during($hold->options, 1, fn (\Closure $renew) => $renew($hold));
            $hold->check(); // on an overloaded host, the start may outlast a short TTL
        };
        Shutdown::guard($start, fn () => (new Run($this->transport, $hold))->withdraw());

        return $hold;
    }

    /** Implements Client::adopt(). */
    public function adopt(#[\SensitiveParameter] string $id, bool $tracked, bool $autoRenew, bool $inTransaction): Lease
    {
        $this->transport->checkOpen();
        $handle = Handle::parse($id);
        if (!$inTransaction) {
            Transactions::refuseOpen($this->names->short($handle->name));
        }
        $ttl = $autoRenew ? min($handle->ttl, self::ADOPTION_TTL) : $handle->ttl;
        $options = new LockOptions($ttl, 0, tracked: false, autoRenew: $autoRenew);
        $hold = $this->renewers->during($options, 2, function (\Closure $renew) use ($id, $handle, $options, $tracked) {
            // The adoption lock comes first. A renewal that preceded it could be undone by the previous user's release.
            $adoption = $this->obtainAdoptionLock($handle, $options);
            $takeOver = fn () => $this->takeOver('/v1/renew', ['id' => $id], $tracked);
            $hold = Shutdown::guard($takeOver, fn () => (new Lease($adoption))->release());
            $hold->adoption = $renew($adoption);

            return $renew($hold);
        });

        return new Lease($hold, $inTransaction);
    }

    /**
     * Renews a lease that another caller acquired, and returns a hold on it. Laravel and Symfony do this in order to
     * release such a lease, so an outage is retried as it is for a release.
     */
    public function takeOver(string $path, #[\SensitiveParameter] array $body, bool $tracked): Hold
    {
        $this->transport->checkOpen();
        $grant = $this->transport->sendWithRetries($path, $body, $this->transport->timeout);

        return $this->newHold($grant->timely(), null, $tracked);
    }

    /** A null name stands for every lock. */
    public function markLost(?string $name): void
    {
        foreach ($this->holds as $hold => $_) {
            if ($name === null || $hold->name === $name) {
                $hold->lose();
            }
        }
    }

    /** A semaphore protects no data, and a lock that the caller holds already does not end with the new lease. */
    private function checkTransaction(string $name, LockOptions $options): void
    {
        if (!$options->inTransaction && $options->mode <= 1 && !$this->holdings->has($name, $options)) {
            Transactions::refuseOpen($name);
        }
    }

    private function obtainNew(
        string $name,
        LockOptions $options,
        RetryPolicy $retry = RetryPolicy::WithinWait,
        ?array $job = null,
        ?Hold $period = null,
    ): Hold {
        $body = ['hold_at_least_ms' => Time::millis('holdAtLeast', $options->holdAtLeast), 'job' => $job];
        [$grant] = $this->request($this->names->full($name), $options, $retry, $body, $period);
        $hold = $this->newHold($grant, $options, $options->tracked);
        $hold->job = $job;
        $hold->period = $period;

        return $hold;
    }

    private function obtainAdoptionLock(Handle $handle, LockOptions $options): Hold
    {
        try {
            [$grant] = $this->request($handle->adoptionLock(), $options, RetryPolicy::WithinWait, []);
        } catch (LockHeldException $e) {
            $message = "the handle of lock {$this->names->short($handle->name)} is in use";
            throw new LockHeldException($message . ($e->holder ? " by $e->holder" : ''), $e->holder);
        }

        return new Hold($this->transport, $this->names->short($handle->name), $grant, $options);
    }

    /**
     * Reenters or acquires the locks, and appends their leases to $leases for the caller to release after a failure.
     *
     * @param list<string> $names
     * @param bool $together Whether to try the locks together, and throw LockLostException if one is held.
     * @param \ArrayObject<int, Lease> $leases
     */
    private function obtainAll(array $names, LockOptions $options, bool $together, \ArrayObject $leases): void
    {
        $reentered = array_map(fn (string $name) => $this->holdings->reenter($name, $options), $names);
        $missing = array_values(array_diff_key($names, array_filter($reentered)));
        $request = function (\Closure $renew) use ($reentered, $missing, $options, $together, $leases): array {
            $granted = $this->obtainSet($missing, $options, $together);
            $next = 0;
            foreach ($reentered as $hold) {
                $leases[] = new Lease($hold ?? $granted[$next++], $options->inTransaction);
            }

            return RenewalProcess::inOneWrite(fn () => array_map($renew, $granted));
        };
        $granted = $this->renewers->during($options, count($missing), $request);
        if ($options->autoRenew) {
            $this->renewers->keepAlive($leases->getArrayCopy()); // for those that are reentered
        }
        (new Leases($leases->getArrayCopy()))->check();
        RenewalProcess::inOneWrite(fn () => array_map(fn (Hold $hold) => $hold->startHoldTime(), $granted));
    }

    /**
     * @param list<string> $names
     * @return list<Hold> In the same order.
     */
    private function obtainSet(array $names, LockOptions $options, bool $together): array
    {
        if (count($names) <= 1) {
            return array_map(fn (string $name) => $this->obtainNew($name, $options), $names);
        }
        $fullNames = array_map($this->names->full(...), $names);
        $body = ['names' => $fullNames, 'try_first' => $together ? count($names) : null];
        [$grants] = $this->request($fullNames[0], $options, RetryPolicy::WithinWait, $body);

        return array_map(fn (Response $grant) => $this->newHold($grant, $options, $options->tracked), $grants);
    }

    /**
     * Returns what Acquisition::run() does, and removes the prefix from its exceptions.
     *
     * @param array<string, mixed> $body The fields of a request for an idempotency key or a set, or further ones for a
     *     lock.
     */
    private function request(
        string $fullName,
        LockOptions $options,
        RetryPolicy $retry,
        array $body,
        ?Hold $period = null,
    ): array {
        $body['label'] = $options->label ?? Client::defaultLabel();
        // An overloaded daemon favors callers that already hold a lock, so that they can finish. Untracked leases count
        // here, because the locks of Laravel and Symfony are untracked.
        $body['within'] = Holdings::innermost($this->holds)?->key;
        // The daemon then refuses a TTL that would outlast the pause after a crash of its store.
        $body['unrenewed'] = $options->autoRenew ? null : true;
        $path = '/v1/once/begin';
        if (isset($body['names'])) {
            $path = '/v1/acquire-many';
            $body['limit'] = $options->mode;
        } elseif (!isset($body['key'])) {
            $path = '/v1/acquire';
            $body += ['name' => $fullName, 'limit' => $options->mode];
        }
        // Only an exclusive wait without a limit can be part of a deadlock. The daemon sees one poll at a time, and
        // cannot tell whether the whole wait has a limit, so the client lists its locks only if there is none.
        $canDeadlock = $options->mode === LockOptions::EXCLUSIVE && $options->wait === INF;
        $none = isset($body['names']) ? [] : null; // even an empty list makes the daemon count a set's earlier locks
        $holding = fn () => $options->tracked && $canDeadlock ? ($this->holdings->ids() ?: $none) : null;
        $acquisition = new Acquisition($this->transport, $fullName, $options, $retry, $path, $body, $holding, $period);
        try {
            return $acquisition->run();
        } catch (LockHeldException $e) {
            $name = $this->names->short($body['names'][$e->acquired] ?? $fullName);
            throw new LockHeldException("lock $name is held" . ($e->holder ? " by $e->holder" : ''), $e->holder);
        } catch (DeadlockException $e) {
            $cycle = array_map(fn (array $lock) => ['name' => $this->names->short($lock['name'])] + $lock, $e->cycle);
            $path = implode(', ', array_map(fn (array $lock) => "{$lock['name']} held by {$lock['holder']}", $cycle));
            throw new DeadlockException("deadlock: $path; release this client's locks and start over", $cycle);
        }
    }

    private function newHold(Response $grant, ?LockOptions $options, bool $tracked): Hold
    {
        $warning = $grant->optional('warning');
        if ($warning !== null) {
            $this->transport->warnOfLease($warning);
        }
        $hold = new Hold($this->transport, $this->names->short($grant->get('name')), $grant, $options);
        $this->holds[$hold] = true;
        if ($tracked) {
            $this->holdings->add($hold);
        }

        return $hold;
    }
}
