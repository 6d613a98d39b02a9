<?php

// Operates the PHP client. ../../README.md describes the protocol. The argument is the path of an autoloader.

declare(strict_types=1);

namespace Holdfast;

// phpcs:disable PSR1.Files.SideEffects
require $argv[1];

final class Driver
{
    private Client $client;
    private Lease $lease;

    /** Serves commands until the input or the current run ends. */
    public function serve(): mixed
    {
        while (($line = fgets(STDIN)) !== false) {
            $command = json_decode($line, true);
            switch ($command['op']) {
                case 'return':
                    return $command['result'];
                case 'return_unencodable':
                    return NAN;
                case 'throw':
                    throw isset($command['no_effect']) ? new Exception\NoEffectException() : new \DomainException();
                default:
                    echo json_encode((object) $this->reply($command['op'], self::arguments($command))), "\n";
            }
        }

        return null;
    }

    private function reply(string $op, array $arguments): ?array
    {
        try {
            return match ($op) {
                'open' => $this->open($arguments),
                'acquire' => $this->hold($this->client->acquire(...$arguments)),
                'check', 'refresh', 'release' => $this->lease->$op(),
                'once' => ['result' => $this->client->once(...$arguments, work: $this->work(...))],
                'forget' => $this->client->forget(...$arguments),
            };
        } catch (Exception\NoEffectException | \DomainException) {
            return ['error' => 'thrown'];
        } catch (Exception\HoldfastException $e) {
            return ['message' => $e->getMessage()] + match ($e::class) {
                Exception\LockHeldException::class => ['error' => 'held', 'holder' => $e->holder],
                Exception\LockLostException::class => ['error' => 'lost'],
                Exception\UnavailableException::class => ['error' => 'unavailable'],
                Exception\ConflictException::class => ['error' => 'conflict', 'code' => $e->reason],
                default => ['error' => 'rejected', 'status' => $e->getCode()],
            };
        }
    }

    private function open(array $arguments): void
    {
        $this->client = new Client(...$arguments);
    }

    private function hold(Lease $lease): array
    {
        $this->lease = $lease;

        return ['token' => $lease->token];
    }

    private function work(Lease $lease): mixed
    {
        echo json_encode($this->hold($lease)), "\n";

        return $this->serve();
    }

    /** Converts fields to named arguments: hold_at_least_ms becomes holdAtLeast, in seconds. */
    private static function arguments(array $command): array
    {
        unset($command['op']);
        $arguments = [];
        foreach ($command as $field => $value) {
            if (str_ends_with($field, '_ms')) {
                [$field, $value] = [substr($field, 0, -3), $value / 1000];
            }
            $arguments[lcfirst(str_replace('_', '', ucwords($field, '_')))] = $value;
        }

        return $arguments;
    }
}

(new Driver())->serve();
