<?php

// Takes a free lock around an empty function, CALLS times or once. For each call, it prints the latency and the CPU
// time of this process and its children, in milliseconds. The script "run" describes the rest.

declare(strict_types=1);

spl_autoload_register(function (string $class): void {
    require __DIR__ . '/../../clients/php/src' . strtr(substr($class, strlen('Holdfast')), '\\', '/') . '.php';
});

$cpuMs = function (): float {
    $total = 0.0;
    foreach ([getrusage(), getrusage(1)] as $usage) {
        $total += ($usage['ru_utime.tv_sec'] + $usage['ru_stime.tv_sec']) * 1e3;
        $total += ($usage['ru_utime.tv_usec'] + $usage['ru_stime.tv_usec']) / 1e3;
    }

    return $total;
};

$locks = new Holdfast\Client($_SERVER['DAEMON']);
$options = $_SERVER['RENEW'] === '1' ? [] : ['autoRenew' => false];
for ($i = 0; $i < ($_SERVER['CALLS'] ?? 1); $i++) {
    $cpuAtStart = $cpuMs();
    $start = hrtime(true);
    $locks->withLock('bench', fn () => null, 30, 0, ...$options);
    printf("%.3f %.3f\n", (hrtime(true) - $start) / 1e6, $cpuMs() - $cpuAtStart);
}
