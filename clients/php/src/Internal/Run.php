<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\ConflictException;
use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\NoEffectException;
use Holdfast\Exception\UnavailableException;
use Holdfast\Lease;

/**
 * An idempotent run that has started and must record its outcome.
 *
 * @internal
 */
final class Run
{
    private const MAX_RESULT_BYTES = 8 << 20;
    private const JSON_FLAGS = JSON_THROW_ON_ERROR | JSON_PRESERVE_ZERO_FRACTION | JSON_UNESCAPED_UNICODE
        | JSON_UNESCAPED_SLASHES;

    public function __construct(private readonly Transport $transport, private readonly Lease $lease)
    {
    }

    /** Calls $work and returns its result in the form that a replay would have. */
    public function perform(callable $work): mixed
    {
        try {
            $result = $work($this->lease);
        } catch (\Throwable $e) {
            try {
                if ($e instanceof NoEffectException) {
                    $this->finish('no_effect', 'true');
                } else {
                    $this->lease->release();
                }
            } catch (HoldfastException) {
                // The work's exception takes precedence. The run counts as interrupted.
            }
            throw $e;
        }

        return $this->store($result);
    }

    private function store(mixed $result): mixed
    {
        try {
            $json = json_encode($result, self::JSON_FLAGS);
            if (strlen($json) > self::MAX_RESULT_BYTES) {
                throw new \LengthException(strlen($json) . ' bytes exceed the limit of 8 MiB');
            }
            $decoded = json_decode($json, true, flags: JSON_THROW_ON_ERROR);
        } catch (\Throwable $e) {
            $this->finish('unencodable', 'true');
            $message = "the work is done, but its result cannot be stored: {$e->getMessage()}";
            throw new ConflictException($message, 'unencodable', $e);
        }
        $this->finish('result', $json);

        return $decoded;
    }

    /** Records the outcome and releases the lock, retrying until the lease's deadline. */
    private function finish(string $field, string $json): void
    {
        $body = sprintf('{"id":%s,"%s":%s}', json_encode($this->lease->id()), $field, $json);
        $deadline = Time::now() + $this->lease->remaining();
        $this->lease->markReleased();
        while (true) {
            try {
                $this->transport->send('/v1/once/finish', $body);

                return;
            } catch (UnavailableException $e) {
                if (Time::now() >= $deadline) {
                    throw $e;
                }
                Time::backOff($deadline);
            }
        }
    }
}
