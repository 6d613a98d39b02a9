<?php

// The PHP application of the benchmarks. ../README.md describes its input and output. It has one caller.

declare(strict_types=1);

use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;

require 'Symfony/Component/Lock/autoload.php';

spl_autoload_register(function (string $class): void {
    if (str_starts_with($class, 'Holdfast\\')) {
        require __DIR__ . '/src/' . strtr(substr($class, strlen('Holdfast\\')), '\\', '/') . '.php';
    }
});

const TTL = 30;

[, $library, $url, $retryMs] = $argv;

if ($library === 'holdfast') {
    $client = new Holdfast\Client($url);
    $acquire = fn (string $name) => str_contains($name, ',')
        ? $client->acquireAll(explode(',', $name), ttl: TTL, wait: INF)
        : $client->acquire($name, ttl: TTL, wait: INF, autoRenew: false);
} else {
    $redis = new Redis();
    $redis->connect(parse_url($url, PHP_URL_HOST), parse_url($url, PHP_URL_PORT));
    $factory = new LockFactory(new RedisStore($redis));
    $acquire = function (string $name) use ($factory, $retryMs) {
        // Without autoRelease, because its destructor would ask Redis once more whether the lock is held.
        $lock = $factory->createLock($name, TTL, autoRelease: false);
        while (!$lock->acquire(blocking: $retryMs === '0')) {
            usleep(1000 * (int) $retryMs);
        }
        return $lock;
    };
}

$nowMs = fn (): float => hrtime(true) / 1e6;

echo 'PHP ', PHP_VERSION, "\n";
while (($line = fgets(STDIN)) !== false) {
    [$durationMs, $workMs, $name] = sscanf($line, '%d %d %s');
    $end = $nowMs() + $durationMs;
    $grants = 0;
    $longestWait = 0;
    while (($requested = $nowMs()) < $end) {
        $lock = $acquire($name);
        $now = $nowMs();
        if ($now < $end) {
            $grants++;
        }
        $longestWait = max($longestWait, min($now, $end) - $requested);
        if ($workMs > 0) {
            usleep(1000 * $workMs);
        }
        $lock->release();
        if ($workMs > 0) {
            usleep(1000 * $workMs);
        }
    }
    echo "$grants $longestWait\n";
}
