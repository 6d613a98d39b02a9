<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\ConflictException;
use Holdfast\Exception\DeadlockException;
use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\LockHeldException;
use Holdfast\Exception\LockLostException;
use Holdfast\Exception\UnavailableException;

/**
 * A successful response, with the times at which the exchange began and ended.
 *
 * @internal
 */
final class Response
{
    private const TEMPORARY = [408, 421, 429, 502, 503, 504];

    private const SET_PATHS = ['/v1/acquire-many', '/v1/release-many'];

    /** The statuses with which a proxy says that it could not reach a daemon. The last four are Cloudflare's. */
    private const UNREACHABLE = [502, 503, 504, 521, 522, 523, 524];

    /** Exceeds the depth that json_encode() allows a result, which is nested in the response. */
    private const MAX_DEPTH = 1024;

    /** The errors of json_decode() that do not come from the syntax. */
    private const UNDECODABLE = [JSON_ERROR_DEPTH, JSON_ERROR_UTF8, JSON_ERROR_UTF16];

    /**
     * @param array<string, mixed> $body
     * @param ?string $warning The header Holdfast-Warning, if any.
     */
    public function __construct(
        private readonly array $body,
        public readonly float $sent,
        public readonly float $received,
        public readonly ?string $warning = null,
    ) {
    }

    /** Decodes a response, or throws the exception for its status. */
    public static function decode(Exchange $exchange, int $status, string $contentType, string $text): self
    {
        $body = $status === 204 ? [] : json_decode($text, true, self::MAX_DEPTH, JSON_BIGINT_AS_STRING);
        if (is_array($body) && ($status === 200 || $status === 204)) {
            return new self($body, $exchange->sent, Time::now(), $exchange->warning);
        }

        // Another language may have stored a result that is nested more deeply, or that has an unpaired surrogate.
        $isReplay = $status === 200 && $exchange->path === '/v1/once/begin';
        if ($isReplay && in_array(json_last_error(), self::UNDECODABLE, true)) {
            $message = 'the key has already run, but PHP cannot decode its stored result: ' . json_last_error_msg();
            throw new ConflictException($message, 'unencodable');
        }

        $message = "$exchange->daemon responded with status $status";
        $temporary = in_array($status, self::TEMPORARY, true);
        if (!str_starts_with($contentType, 'application/problem+json') || !is_string($body['detail'] ?? null)) {
            // The response is not from the daemon, so its status says nothing about the lock.
            throw match (true) {
                $temporary, in_array($status, self::UNREACHABLE, true) => new UnavailableException($message, $status),
                $status >= 500 => new UnavailableException($message, $status, reason: 'refused'),
                default => new HoldfastException("$message; check that the URL points to holdfastd", $status),
            };
        }
        if ($status === 404 && in_array($exchange->path, self::SET_PATHS, true)) {
            throw new HoldfastException("$exchange->daemon has no $exchange->path; upgrade the daemon", $status);
        }
        throw self::failure($status, $body, $message);
    }

    /**
     * Returns the exception for a daemon's error response, or for one lock's result in the response for several.
     *
     * @param array<string, mixed> $problem
     * @param string $context Precedes the explanation of a temporary failure.
     */
    public static function failure(int $status, array $problem, string $context): HoldfastException
    {
        $detail = $problem['detail'];
        if (in_array($status, self::TEMPORARY, true)) {
            return new UnavailableException("$context: $detail", $status, reason: $problem['code'] ?? null);
        }
        if ($status === 409 && ($problem['code'] ?? '') === 'deadlock') {
            return new DeadlockException($detail, $problem['cycle'] ?? []);
        }

        return match ($status) {
            409 => new ConflictException($detail, $problem['code'] ?? ''),
            410 => new LockLostException($detail, $status),
            423 => new LockHeldException(
                $detail,
                $problem['holder'] ?? null,
                $problem['acquired'] ?? 0,
                ($problem['waited_ms'] ?? 0) / 1000,
            ),
            default => new HoldfastException($detail, $status),
        };
    }

    /** Returns a required field. */
    public function get(string $field): mixed
    {
        if (!array_key_exists($field, $this->body)) {
            throw new HoldfastException("the response has no $field; check that the URL points to holdfastd", 200);
        }

        return $this->body[$field];
    }

    /** Returns a field, or null if it is absent. */
    public function optional(string $field): mixed
    {
        return $this->body[$field] ?? null;
    }

    /** Returns the deadline of the lease that this response describes. */
    public function deadline(): float
    {
        return $this->confirmedAt() + $this->get('ttl_ms') / 1000;
    }

    /** Returns when that lease is due for renewal. */
    public function renewAt(): float
    {
        return $this->confirmedAt() + ($this->body['renew_in_ms'] ?? $this->get('ttl_ms') / 3) / 1000;
    }

    /**
     * Returns this response, unless its lease has only a third of its TTL left. Such a lease would expire before an
     * equally slow renewal is confirmed.
     */
    public function timely(): self
    {
        $ttl = $this->get('ttl_ms') / 1000;
        if (Time::until($this->deadline()) <= $ttl / 3) {
            throw new UnavailableException(
                'the grant arrived too late to be renewed: either this process was frozen, or the response was too '
                . 'slow for the TTL',
            );
        }

        return $this;
    }

    private function confirmedAt(): float
    {
        return min($this->sent + $this->get('waited_ms') / 1000, $this->received);
    }
}
