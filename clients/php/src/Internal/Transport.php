<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\UnavailableException;

/**
 * Sends requests to one of several daemons, and moves to the next when that one fails.
 *
 * @internal
 */
final class Transport
{
    /** Applies even to one URL, which may be a load balancer that picks another daemon next time. */
    private const MIN_ATTEMPTS = 3;

    private const NOT_PROCESSED = [408, 421, 429];

    private int $index = 0;
    private int $uncertainAttempts = 0;

    /** @var array<int, \CurlHandle> By process ID: a forked child must not use its parent's connections. */
    private array $handles = [];

    /**
     * @param non-empty-list<string> $urls
     * @param array<int, mixed> $curlOptions
     */
    public function __construct(
        private readonly array $urls,
        public readonly float $timeout,
        private readonly array $curlOptions,
    ) {
    }

    /** Counts the requests so far that may have taken effect without a response that says so. */
    public function uncertainAttempts(): int
    {
        return $this->uncertainAttempts;
    }

    /**
     * Sends a request with failover and the default timeout.
     *
     * @param array<string, mixed>|string|null $body As for attempt().
     */
    public function send(string $path, array|string|null $body): Response
    {
        return $this->withFailover(fn () => $this->attempt($path, $body, $this->timeout));
    }

    /**
     * Repeats an attempt while it throws UnavailableException, at least once for each daemon.
     *
     * @template T
     * @param callable(): T $attempt
     * @return T
     */
    public function withFailover(callable $attempt): mixed
    {
        $start = Time::now();
        for ($attempts = 1;; $attempts++) {
            try {
                return $attempt();
            } catch (UnavailableException $e) {
                $sent = curl_getinfo($this->handle(), CURLINFO_REQUEST_SIZE) > 0;
                if ($sent && !in_array($e->getCode(), self::NOT_PROCESSED, true)) {
                    $this->uncertainAttempts++;
                }
                $this->index = ($this->index + 1) % count($this->urls);
                $slow = Time::now() - $start >= $this->timeout;
                if ($attempts >= count($this->urls) && ($attempts >= self::MIN_ATTEMPTS || $slow)) {
                    throw $e;
                }
            }
        }
    }

    /**
     * Sends one request, which may take $limit seconds including the response body.
     *
     * @param array<string, mixed>|string|null $body The fields or encoded JSON of a POST, or null for a GET.
     */
    public function attempt(string $path, array|string|null $body, float $limit): Response
    {
        $url = $this->urls[$this->index] . $path;
        $curl = $this->handle();
        curl_reset($curl);
        curl_setopt_array($curl, $this->curlOptions + [
            CURLOPT_URL => $url,
            CURLOPT_RETURNTRANSFER => true,
            CURLOPT_PROXY => '',
            CURLOPT_NOSIGNAL => true,
            CURLOPT_HTTP_VERSION => CURL_HTTP_VERSION_1_1, // a timeout then closes the connection
            CURLOPT_CONNECTTIMEOUT_MS => Time::millis('timeout', $this->timeout),
            CURLOPT_TIMEOUT_MS => max(Time::millis('timeout', $limit), 1), // 0 would mean no timeout
        ]);
        if ($body !== null) {
            curl_setopt($curl, CURLOPT_POSTFIELDS, is_string($body) ? $body : self::encode($body));
        }
        curl_setopt($curl, CURLINFO_HEADER_OUT, true);

        $sent = Time::now();
        $text = curl_exec($curl);
        if ($text === false) {
            throw new UnavailableException("$url: " . curl_error($curl));
        }
        $info = curl_getinfo($curl);
        // If a reused connection closes without a response, curl silently sends the request again.
        if ($info['request_size'] > strlen($info['request_header'] ?? '') + $info['size_upload']) {
            $this->uncertainAttempts++;
        }

        return Response::decode($url, $info['http_code'], $info['content_type'] ?? '', $text, $sent);
    }

    private function handle(): \CurlHandle
    {
        return $this->handles[getmypid()] ??= curl_init();
    }

    /** @param array<string, mixed> $fields */
    private static function encode(array $fields): string
    {
        return json_encode(array_filter($fields, fn ($value) => $value !== null))
            ?: throw new \InvalidArgumentException('names, keys and labels must be UTF-8; encode binary data as hex');
    }

    /** Hides the access token from var_dump(). */
    public function __debugInfo(): array
    {
        return ['urls' => $this->urls];
    }
}
