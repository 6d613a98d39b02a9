<?php

// Times each feature of the PHP client. ../README.md describes its input and output.

declare(strict_types=1);

spl_autoload_register(function (string $class): void {
    if (str_starts_with($class, 'Holdfast\\')) {
        require __DIR__ . '/src/' . strtr(substr($class, strlen('Holdfast\\')), '\\', '/') . '.php';
    }
});

$client = new Holdfast\Client($argv[1]);

// Returns a function that uses the feature once, and reports whether the result is right.
$stepOf = function (string $feature, int $size, string $name, string $text) use ($client): Closure {
    $lastToken = 0;
    $cycle = function (mixed ...$mode) use ($client, $name, &$lastToken): bool {
        $previous = $lastToken;
        $lastToken = $client->withLock($name, fn (Holdfast\Lease $lease): int => $lease->token, 30, INF, ...$mode);
        return $lastToken > $previous;
    };
    $once = fn (string $key, string $result): string => $client->once($key, fn (): string => $result, 30, INF);
    $newName = fn (): string => $name . bin2hex(random_bytes(16));
    $names = array_map(fn (int $i): string => $name . $i, range(0, $size - 1));
    $isWhole = fn (Holdfast\Leases $set): bool => count($set->leases) === $size;
    if ($feature === 'replay') {
        $once($name, $text);
    }
    return match ($feature) {
        'lock' => $cycle,
        'shared' => fn (): bool => $cycle(shared: true),
        'semaphore' => fn (): bool => $cycle(limit: $size + 1),
        'set' => fn (): bool => $client->withLock($names, $isWhole, 30, INF),
        'once' => fn (): bool => $once($newName(), $text) === $text,
        'replay' => fn (): bool => $once($name, 'ran again') === $text,
        'job' => fn (): bool => $client->runJob($newName(), fn () => null, ttl: 30, holdAtLeast: 1),
        'list' => fn (): bool => count($client->listLocks($name)->locks) === $size,
    };
};

echo 'PHP ', PHP_VERSION, "\n";
while (($line = fgets(STDIN)) !== false) {
    [$durationMs, $feature, $size, $name, $text] = explode(' ', rtrim($line, "\n"));
    $step = $stepOf($feature, (int) $size, $name, $text);
    $start = hrtime(true);
    $count = 0;
    do {
        if (!$step()) {
            throw new RuntimeException('wrong result');
        }
        $count++;
        $elapsedMs = (hrtime(true) - $start) / 1e6;
    } while ($elapsedMs < (int) $durationMs);
    echo $elapsedMs / $count, "\n";
}
