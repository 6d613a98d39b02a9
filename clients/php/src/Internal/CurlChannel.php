<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\UnavailableException;

/**
 * Sends requests over HTTP. Unlike curl_exec(), the multi interface lets signal handlers run during a long poll.
 *
 * @internal
 */
final class CurlChannel implements Channel
{
    /** @var array<int, \CurlMultiHandle> By process ID: a forked child must not use its parent's connections. */
    private array $pools = [];

    /** @var \SplObjectStorage<\CurlHandle, Exchange> */
    private \SplObjectStorage $running;

    public function __construct(private readonly Address $address, private readonly float $connectTimeout)
    {
        $this->running = new \SplObjectStorage();
    }

    public function send(Exchange $exchange, \Closure $interrupted): void
    {
        $this->begin($exchange);
        $this->await(fn () => $exchange->outcome !== null || $interrupted(), 1.0);
    }

    /** Prepares a request, which makes progress during await(). */
    public function begin(Exchange $exchange): void
    {
        $headers = ['Content-Type: application/json', 'Expect:'];
        $secret = $this->address->secret();
        if ($secret !== null) {
            $headers[] = "Authorization: Bearer $secret";
        }
        $options = [
            CURLOPT_URL => $exchange->daemon . $exchange->path,
            CURLOPT_HTTPHEADER => $headers,
            CURLOPT_POSTFIELDS => $exchange->body,
            CURLOPT_CAINFO => $this->address->file('ca'),
            CURLOPT_SSLCERT => $this->address->file('cert'),
            CURLOPT_SSLKEY => $this->address->file('key'),
            CURLOPT_RETURNTRANSFER => true,
            CURLOPT_HEADERFUNCTION => static fn ($curl, string $header): int => self::readHeader($exchange, $header),
            CURLOPT_PROXY => '',
            CURLOPT_NOSIGNAL => true,
            CURLOPT_HTTP_VERSION => CURL_HTTP_VERSION_1_1, // a timeout then closes the connection
            CURLOPT_CONNECTTIMEOUT_MS => Time::millis('timeout', $this->connectTimeout),
            CURLOPT_TIMEOUT_MS => max(Time::millis('timeout', $exchange->timeout), 1), // 0 would mean no timeout
            CURLINFO_HEADER_OUT => true,
        ];
        $curl = curl_init();
        curl_setopt_array($curl, array_filter($options, fn ($value) => $value !== null));
        $this->running[$curl] = $exchange;
        curl_multi_add_handle($this->pool(), $curl);
    }

    /**
     * Runs the requests that have begun until $done returns true.
     *
     * @param \Closure(): bool $done Called after each outcome, and at least every $interval seconds.
     */
    public function await(\Closure $done, float $interval): void
    {
        $pool = $this->pool();
        while (!$done()) {
            curl_multi_exec($pool, $active);
            $finished = curl_multi_info_read($pool);
            if ($finished !== false) {
                $this->finish($finished['handle'], $finished['result']);
            } elseif (curl_multi_select($pool, $interval) < 1) {
                usleep(200); // while curl has no socket to watch, the call returns at once
            }
        }
    }

    public function cancel(Exchange $exchange): void
    {
        foreach ($this->running as $curl) {
            if ($this->running[$curl] === $exchange) {
                $this->finish($curl, CURLE_ABORTED_BY_CALLBACK);

                return;
            }
        }
    }

    /** Returns the number of bytes consumed, as curl requires. */
    private static function readHeader(Exchange $exchange, string $header): int
    {
        if (preg_match('/^Holdfast-Warning:(.*)/i', $header, $match)) {
            $exchange->warning = trim($match[1]);
        }

        return strlen($header);
    }

    private function finish(\CurlHandle $curl, int $result): void
    {
        $exchange = $this->running[$curl];
        unset($this->running[$curl]);
        curl_multi_remove_handle($this->pool(), $curl);

        $info = curl_getinfo($curl);
        if ($result !== CURLE_OK) {
            $exchange->deliveries = $info['request_size'] > 0 ? 1 : 0;
            $message = curl_error($curl) ?: curl_strerror($result);
            $reason = self::isTlsRejection($result, $message) ? 'denied' : null;
            $exchange->outcome = new UnavailableException("$exchange->daemon: $message", reason: $reason);

            return;
        }
        // If a reused connection closes without a response, curl silently sends the request again.
        if ($info['request_size'] > strlen($info['request_header'] ?? '') + $info['size_upload']) {
            $exchange->deliveries = 2;
        }
        try {
            $text = curl_multi_getcontent($curl);
            $exchange->outcome = Response::decode($exchange, $info['http_code'], $info['content_type'] ?? '', $text);
        } catch (HoldfastException $e) {
            $exchange->outcome = $e;
        }
    }

    /** Reports whether one side does not accept the other's certificate or protocol. */
    private static function isTlsRejection(int $result, string $message): bool
    {
        if (in_array($result, [CURLE_SSL_CACERT, CURLE_SSL_CACERT_BADFILE, CURLE_SSL_CERTPROBLEM], true)) {
            return true;
        }
        // curl gives the other rejections the same results as a broken connection.
        $ambiguous = in_array($result, [CURLE_SSL_CONNECT_ERROR, CURLE_SEND_ERROR, CURLE_RECV_ERROR], true);

        return $ambiguous && preg_match('/\balert\b|wrong version|unsupported protocol|length too long/', $message);
    }

    private function pool(): \CurlMultiHandle
    {
        return $this->pools[getmypid()] ??= curl_multi_init();
    }
}
