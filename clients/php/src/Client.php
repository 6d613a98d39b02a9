<?php

declare(strict_types=1);

namespace Holdfast;

use Holdfast\Exception\ConflictException;
use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\LockHeldException;
use Holdfast\Exception\LockLostException;
use Holdfast\Exception\UnavailableException;
use Holdfast\Internal\Acquisition;
use Holdfast\Internal\Run;
use Holdfast\Internal\Time;
use Holdfast\Internal\Transport;

/**
 * Provides distributed locks through the HTTP API of one or more Holdfast daemons.
 *
 * All durations are in seconds. Any request may throw UnavailableException, or HoldfastException if the daemon
 * rejects it.
 */
final class Client
{
    private readonly Transport $transport;

    /**
     * Creates a client without contacting a daemon.
     *
     * @param string|list<string> $urls Daemons that share a store, as http[s]://HOST[:PORT][/PATH].
     * @param float $timeout The time allowed for one request, in addition to any wait.
     * @param ?string $caFile A PEM file with trusted certificate authorities.
     * @param ?string $certFile A PEM file with a client certificate.
     * @param ?string $keyFile A PEM file with the client certificate's key.
     */
    public function __construct(
        string|array $urls = 'http://127.0.0.1:4653',
        #[\SensitiveParameter] ?string $accessToken = null,
        float $timeout = 5.0,
        ?string $caFile = null,
        ?string $certFile = null,
        ?string $keyFile = null,
    ) {
        $urls = array_map(self::baseUrl(...), array_values((array) $urls))
            ?: throw new \InvalidArgumentException('no daemon URL; pass at least one');
        Time::positiveMillis('timeout', $timeout);

        $options = array_filter([CURLOPT_CAINFO => $caFile, CURLOPT_SSLCERT => $certFile, CURLOPT_SSLKEY => $keyFile]);
        foreach ($options as $file) {
            if (!is_readable($file)) {
                throw new \InvalidArgumentException("cannot read $file; check its path and permissions");
            }
        }
        $options[CURLOPT_HTTPHEADER] = ['Content-Type: application/json', 'Expect:'];
        if ($accessToken !== null) {
            if (!preg_match('/^[ -~]+\z/', $accessToken)) {
                throw new \InvalidArgumentException('the access token must be printable ASCII; check for a newline');
            }
            $options[CURLOPT_HTTPHEADER][] = "Authorization: Bearer $accessToken";
        }
        $this->transport = new Transport($urls, $timeout, $options);
    }

    private static function baseUrl(string $url): string
    {
        if (str_contains($url, '@')) {
            throw new \InvalidArgumentException('a URL must not contain credentials; use accessToken');
        }
        if (!preg_match('~^https?://[^?#,\s]+\z~', $url) || !parse_url($url, PHP_URL_HOST)) {
            throw new \InvalidArgumentException("invalid URL $url; expected http[s]://HOST[:PORT][/PATH]");
        }

        return rtrim($url, '/');
    }

    /**
     * Blocks until it obtains the named lock or the wait ends. Locks are not reentrant.
     *
     * @param float $ttl How long the lease lasts without a refresh. The daemon rejects a TTL outside its range.
     * @param float $wait How long to wait while the lock is held or unavailable. Zero tries once.
     * @param bool $shared Selects a read lock, which excludes only exclusive holders.
     * @param int $limit Allows this many holders (a semaphore). All callers must use the same limit.
     * @param ?string $label The human-readable holder name. The default is the host name and process ID.
     * @param float $holdAtLeast Keeps the lock taken for this long after the grant, even if it is released sooner.
     *     The daemon rejects a minimum above its maximum TTL.
     * @throws LockHeldException If the lock was still held when the wait ended.
     */
    public function acquire(
        string $name,
        float $ttl,
        float $wait = INF,
        bool $shared = false,
        int $limit = 1,
        ?string $label = null,
        float $holdAtLeast = 0.0,
    ): Lease {
        if ($limit < 1 || ($shared && $limit !== 1)) {
            throw new \InvalidArgumentException("limit is $limit; it must be positive, and omitted for a shared lock");
        }
        $limit = $shared ? -1 : $limit;
        [$grant] = (new Acquisition($this->transport, $name, $limit, $wait))->run('/v1/acquire', [
            'name' => $name,
            'limit' => $limit,
            'hold_at_least_ms' => Time::millis('holdAtLeast', $holdAtLeast),
            'ttl_ms' => Time::positiveMillis('ttl', $ttl),
            'label' => $label,
        ]);

        return new Lease($this->transport, $grant, $holdAtLeast);
    }

    /**
     * Acquires the lock if it is free. Null means that it is held, never that the daemons are unavailable.
     *
     * @param mixed ...$options Named arguments of acquire(), except wait.
     */
    public function tryAcquire(string $name, float $ttl, mixed ...$options): ?Lease
    {
        try {
            return $this->acquire($name, $ttl, 0.0, ...$options);
        } catch (LockHeldException) {
            return null;
        }
    }

    /**
     * Acquires the lock, calls $work, releases the lock and returns the result.
     *
     * @template T
     * @param callable(Lease): T $work
     * @param mixed ...$options Named arguments of acquire().
     * @return T
     * @throws LockHeldException If the lock was still held when the wait ended.
     * @throws LockLostException If the lease was lost before $work returned.
     */
    public function withLock(string $name, callable $work, float $ttl, mixed ...$options): mixed
    {
        $lease = $this->acquire($name, $ttl, ...$options);
        $completed = false;
        try {
            $result = $work($lease);
            $completed = true;

            return $result;
        } finally {
            try {
                $lease->release();
            } catch (HoldfastException $e) {
                // The work's exception takes precedence, and a lock that cannot be released expires.
                if ($completed && !$e instanceof UnavailableException) {
                    throw $e;
                }
            }
        }
    }

    /**
     * Takes over a lease from another process, which must stop using it, and renews it for its TTL.
     *
     * @param string $id The result of Lease::id().
     * @throws LockLostException If the lease has ended.
     */
    public function adopt(#[\SensitiveParameter] string $id): Lease
    {
        return new Lease($this->transport, $this->transport->send('/v1/renew', ['id' => $id])->unexpired());
    }

    /**
     * Calls $work under a lock and stores its result as JSON, unless the key has already run. Blocks while another
     * caller is running the key. $ttl, $wait and $label are as for acquire().
     *
     * If $work throws anything but NoEffectException, the run counts as interrupted.
     *
     * @param callable(Lease): mixed $work Must finish within the TTL or refresh the lease.
     * @param ?string $payload The input. Reusing the key with another payload is a conflict.
     * @param float $retention How long to keep the result.
     * @param bool $atMostOnce Reports a conflict instead of repeating an interrupted run.
     * @param string $prefix The access token's prefix, if it has one.
     * @return mixed The decoded JSON, even on the first call. Objects become associative arrays.
     * @throws ConflictException If the key can be neither run nor replayed.
     * @throws LockHeldException If another caller was still running the key when the wait ended.
     * @throws LockLostException If another run started before the result was stored.
     */
    public function once(
        string $key,
        callable $work,
        float $ttl,
        float $wait = INF,
        ?string $payload = null,
        float $retention = 86400.0,
        bool $atMostOnce = false,
        string $prefix = '',
        ?string $label = null,
    ): mixed {
        $acquisition = new Acquisition($this->transport, "{$prefix}once/$key", 1, $wait);
        [$grant, $result] = $acquisition->run('/v1/once/begin', [
            'key' => $key,
            'prefix' => $prefix,
            'ttl_ms' => Time::positiveMillis('ttl', $ttl),
            'label' => $label,
            'payload_sha256' => $payload === null ? null : hash('sha256', $payload),
            'retention_ms' => Time::positiveMillis('retention', $retention),
            'at_most_once' => $atMostOnce,
        ]);
        if ($grant === null) {
            return $result;
        }

        return (new Run($this->transport, new Lease($this->transport, $grant)))->perform($work);
    }

    /** Erases a key's record so that it can run again. */
    public function forget(string $key, string $prefix = ''): void
    {
        $this->transport->send('/v1/once/forget', ['key' => $key, 'prefix' => $prefix]);
    }
}
