<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\ConflictException;
use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\LockHeldException;
use Holdfast\Exception\LockLostException;

/**
 * Answers a FakeClient's requests. It has no queues, because one process cannot have two waiters.
 *
 * @internal
 */
final class MemoryDaemon implements Channel
{
    private const POLL_MICROSECONDS = 10_000;

    /** The values of the fields that a request omits. */
    private const DEFAULTS = [
        'label' => '',
        'prefix' => '',
        'limit' => LockOptions::EXCLUSIVE,
        'wait_ms' => 0,
        'at_most_once' => false,
    ];

    /** @var array<string, array<string, mixed>> By owner. */
    private array $holds = [];

    /** @var array<string, array<string, mixed>> The idempotency records, by lock name. */
    private array $records = [];

    private int $lastToken = 0;

    public function send(Exchange $exchange, \Closure $interrupted): void
    {
        $this->holds = array_filter($this->holds, fn (array $hold) => self::expiry($hold) > Time::now());
        $this->records = array_filter($this->records, fn (array $record) => $record['until'] > Time::now());
        [$path, $queryString] = explode('?', $exchange->path, 2) + [1 => ''];
        parse_str($queryString, $query);
        $request = json_decode($exchange->body ?? '{}', true, 1024) + self::DEFAULTS;
        try {
            $request['owner'] ??= isset($request['id']) ? Handle::parse($request['id'])->owner : '';
            $body = match ($path) {
                '/v1/acquire' => $this->acquire($request),
                '/v1/acquire-many' => $this->acquireMany($request),
                '/v1/release-many' => $this->releaseMany($request),
                '/v1/renew' => $this->renew($request['owner'], $request),
                '/v1/recover' => $this->recover($request),
                '/v1/release', '/v1/break' => $this->release($request['owner'], $request),
                '/v1/lock' => $this->inspect($query['name']),
                '/v1/locks' => $this->listLocks($query['prefix'], (int) $query['limit']),
                '/v1/jobs' => throw new HoldfastException('test listJobs() with a daemon instead of FakeClient', 501),
                '/v1/jobs/record' => [],
                '/v1/store' => ['min_ttl_ms' => 1, 'max_ttl_ms' => 86_400_000],
                '/v1/once/begin' => $this->begin($request),
                '/v1/once/finish' => $this->finish($request),
                '/v1/once/forget' => $this->forget($request),
            };
            $exchange->outcome = new Response($body, $exchange->sent, Time::now());
        } catch (HoldfastException $e) {
            $exchange->outcome = $e;
        }
    }

    public function cancel(Exchange $exchange): void
    {
    }

    /** Gives a free lock to a holder that never expires. */
    public function occupy(string $name): void
    {
        $this->lastToken++;
        $this->holds["other-$this->lastToken"] = [
            'name' => $name,
            'label' => 'another process',
            'limit' => LockOptions::EXCLUSIVE,
            'token' => (string) $this->lastToken,
            'since' => Time::now(),
            'until' => INF,
            'ttl_ms' => 86_400_000,
        ];
    }

    public function evict(string $name): void
    {
        $this->holds = array_diff_key($this->holds, $this->holdersOf($name));
    }

    public function reset(): void
    {
        $this->holds = [];
        $this->records = [];
    }

    /** @return list<Renewer> */
    public function openRenewers(int $count): array
    {
        return array_map(fn () => new MemoryRenewer($this), array_fill(0, $count, null));
    }

    /** Treats a hold as if it were renewed all the time. The hold keeps its renewer alive, as a process would be. */
    public function renewAutomatically(string $owner, MemoryRenewer $renewer): void
    {
        if (isset($this->holds[$owner])) {
            $until = self::expiry($this->holds[$owner]); // an earlier renewer may have extended it
            $this->holds[$owner] = ['renewer' => $renewer, 'cutoff' => INF, 'until' => $until] + $this->holds[$owner];
        }
    }

    public function stopRenewingAt(string $owner, float $cutoff): void
    {
        if (isset($this->holds[$owner]['cutoff'])) {
            $this->holds[$owner]['cutoff'] = min($this->holds[$owner]['cutoff'], $cutoff);
        }
    }

    /** Returns when a hold that is renewed automatically expires, or -INF if it has been removed. */
    public function deadline(string $owner): float
    {
        return isset($this->holds[$owner]) ? self::expiry($this->holds[$owner]) : -INF;
    }

    private static function expiry(array $hold): float
    {
        $renewedAt = min($hold['cutoff'] ?? -INF, Time::now());

        return max($hold['until'], $renewedAt + $hold['ttl_ms'] / 1000);
    }

    private function holdersOf(string $name): array
    {
        return array_filter($this->holds, fn (array $hold) => $hold['name'] === $name);
    }

    private function acquire(array $request): array
    {
        $owner = "owner-{$request['request_id']}";
        if (isset($this->holds[$owner])) {
            return $this->renew($owner, $request);
        }
        $holders = array_values($this->holdersOf($request['name']));
        $limits = [...array_column($holders, 'limit'), $request['limit']];
        $onlyReaders = max($limits) === LockOptions::SHARED;
        if (!$onlyReaders && count($holders) >= min($limits)) {
            usleep(min($request['wait_ms'] * 1000, self::POLL_MICROSECONDS)); // the client asks again
            throw new LockHeldException('the lock is held', $holders[0]['label']);
        }
        $this->lastToken++;
        $this->holds[$owner] = [
            'name' => $request['name'],
            'label' => $request['label'],
            'limit' => $request['limit'],
            'token' => (string) $this->lastToken,
            'since' => Time::now(),
            'until' => -INF,
        ];

        return $this->renew($owner, $request);
    }

    /** A set that has to wait keeps no lock, because no other process could take one meanwhile. */
    private function acquireMany(array $request): array
    {
        $before = $this->holds;
        $locks = [];
        foreach ($request['names'] as $i => $name) {
            try {
                $locks[] = $this->acquire(['name' => $name, 'request_id' => "{$request['request_id']}-$i"] + $request);
            } catch (LockHeldException $e) {
                $this->holds = $before;
                throw new LockHeldException($e->getMessage(), $e->holder, $i);
            }
        }

        return ['locks' => $locks];
    }

    private function releaseMany(array $request): array
    {
        $owners = isset($request['ids'])
            ? array_map(fn (string $id) => Handle::parse($id)->owner, $request['ids'])
            : array_map(fn (int $i) => "owner-{$request['request_id']}-$i", array_keys($request['names']));
        $locks = [];
        foreach ($owners as $owner) {
            $locks[] = ['status' => isset($this->holds[$owner]) ? 204 : 410, 'detail' => 'the lease has ended'];
            unset($this->holds[$owner]);
        }

        return ['locks' => $locks];
    }

    private function renew(string $owner, array $request): array
    {
        $hold = $this->holds[$owner] ?? throw new LockLostException('the lease has ended', 410);
        $hold['ttl_ms'] = $request['ttl_ms'] ?? $hold['ttl_ms'];
        $lifetime = max($hold['ttl_ms'], $request['hold_at_least_ms'] ?? 0) / 1000;
        $hold['until'] = max($hold['until'], Time::now() + $lifetime);
        $this->holds[$owner] = $hold;
        $handle = new Handle($hold['name'], $owner, $hold['ttl_ms'] / 1000);

        return ['id' => $handle->format(), 'waited_ms' => 0] + $hold;
    }

    private function recover(array $request): array
    {
        $tag = isset($request['tag']) ? preg_quote($request['tag'], '/') : '\w+';
        $pattern = "/ \\(recoverable $tag\\)\\z/";
        foreach ($this->holdersOf($request['name']) as $owner => $hold) {
            if (preg_match($pattern, $hold['label']) && !isset($hold['released'])) {
                return $this->renew($owner, $request);
            }
        }
        throw new LockLostException('the lock has no matching recoverable holder', 410);
    }

    private function release(string $owner, array $request): array
    {
        $hold = $this->holds[$owner] ?? throw new LockLostException('the lease has ended', 410);
        unset($this->holds[$owner]);
        if (($request['delay_ms'] ?? 0) > 0) {
            $until = Time::now() + $request['delay_ms'] / 1000;
            $this->holds["ended-$owner"] = ['until' => $until, 'released' => true, 'cutoff' => null] + $hold;
        }

        return [];
    }

    private function inspect(string $name): array
    {
        $holders = [];
        foreach ($this->holdersOf($name) as $owner => $hold) {
            $holders[] = ['owner' => $owner, 'age_ms' => (Time::now() - $hold['since']) * 1000] + $hold;
        }

        return ['holders' => $holders, 'waiters' => []];
    }

    private function listLocks(string $prefix, int $limit): array
    {
        $names = array_unique(array_column($this->holds, 'name'));
        $isListed = fn (string $name) => str_starts_with($name, $prefix) && !str_contains($name, Handle::AUX_MARKER);
        $names = array_filter($names, $isListed);
        sort($names, SORT_STRING);
        $first = array_slice($names, 0, $limit);
        $locks = array_map(fn (string $name) => ['name' => $name] + $this->inspect($name), $first);

        // The client asks for no further page once it has reached its limit.
        return ['locks' => $locks, 'next' => count($names) > $limit ? 'more' : null];
    }

    private function begin(array $request): array
    {
        $name = "{$request['prefix']}once/{$request['key']}";
        $payload = $request['payload_sha256'] ?? null;
        $record = $this->records[$name] ?? null;
        $conflict = match (true) {
            $record === null => null,
            isset($record['payload'], $payload) && $record['payload'] !== $payload => 'mismatch',
            isset($record['unencodable']) => 'unencodable',
            array_key_exists('result', $record) => null,
            $request['at_most_once'] && $this->holdersOf($name) === [] => 'interrupted',
            default => null,
        };
        if ($conflict !== null) {
            throw new ConflictException("key {$request['key']} can be neither run nor replayed: $conflict", $conflict);
        }
        if (array_key_exists('result', $record ?? [])) {
            return ['state' => 'done', 'result' => $record['result']];
        }
        if (preg_match('~/(undefined|None)\z~', $name, $end)) {
            throw new HoldfastException("invalid key: it ends in \"$end[1]\", so its ID is probably missing", 400);
        }
        $lease = $this->acquire(['name' => $name, 'limit' => LockOptions::EXCLUSIVE] + $request);
        $interruptions = $record === null ? 0 : $record['interruptions'] + 1;
        $this->records[$name] = [
            'owner' => Handle::parse($lease['id'])->owner,
            'payload' => $payload,
            'retention' => $request['retention_ms'] / 1000,
            'until' => INF,
            'interruptions' => $interruptions,
            'previous' => $record,
        ];

        return ['state' => 'started', 'lease' => $lease, 'interruptions' => $interruptions];
    }

    private function finish(array $request): array
    {
        unset($this->holds[$request['owner']]);
        foreach ($this->records as $name => $record) {
            if ($record['owner'] !== $request['owner']) {
                continue;
            }
            unset($this->records[$name]);
            if (!isset($request['no_effect'])) {
                $this->records[$name] = $request + ['until' => Time::now() + $record['retention']] + $record;
            } elseif ($record['previous'] !== null) {
                $this->records[$name] = $record['previous']; // an earlier run is still interrupted
            }

            return [];
        }
        throw new LockLostException('another run has started, or the record is gone', 410);
    }

    private function forget(array $request): array
    {
        unset($this->records["{$request['prefix']}once/{$request['key']}"]);

        return [];
    }
}
