<?php

// Takes locks and ends as ENDING says. It runs under PHP-FPM or the CLI, and its parameters are in $_SERVER.

declare(strict_types=1);

use Holdfast\Client;

// phpcs:disable PSR1.Files.SideEffects
require $_SERVER['AUTOLOAD'];

function outputUntilDisconnected(): never
{
    while (true) {
        echo str_repeat('.', 8192);
        flush();
        usleep(10_000);
    }
}

function exhaustTime(): never
{
    ini_set('max_execution_time', '1');
    while (true) {
        hash('sha256', 'The limit counts only CPU time.');
    }
}

function exhaustMemory(): never
{
    ini_set('memory_limit', '8M');
    for ($list = null;;) {
        $list = [$list, random_bytes(100)];
    }
}

/** Forks one child that exits, and one that returns from the enclosing blocks. The parent then needs its lock. */
function forkChildren(Client $locks, string $name): void
{
    foreach ([false, true] as $returns) {
        if (pcntl_fork() === 0) {
            $locks->tryAcquire($name, ttl: 300); // must not pass for a self-deadlock
            if ($returns) {
                return;
            }
            exit;
        }
        pcntl_wait($status);
    }
    exitAndReport($locks, $name);
}

/** Exits, and prints from a shutdown function whether the lock is still held. That function exits too. */
function exitAndReport(Client $locks, string $name): never
{
    register_shutdown_function(function () use ($locks, $name): void {
        exit($locks->inspect($name)->holders === [] ? 'free' : 'held');
    });
    exit;
}

$name = $_SERVER['LOCK'];
$locks = new Client(explode(',', $_SERVER['DAEMONS']));
if (str_starts_with($_SERVER['ENDING'], 'pay')) {
    $charge = function (): void {
        sleep($_SERVER['ENDING'] === 'pay slowly' ? 7 : 0);
        echo 'charged';
    };
    $locks->once($name, $charge, ttl: 5, wait: 0);
    exit;
}
$work = fn () => match ($_SERVER['ENDING']) {
    'return' => print 'returned',
    'exit' => exit('exited'),
    'disconnect' => outputUntilDisconnected(),
    'time' => exhaustTime(),
    'memory' => exhaustMemory(),
    'fork' => forkChildren($locks, $name),
    'shutdown' => exitAndReport($locks, $name),
    'abrupt' => exhaustMemory(),
};

if ($_SERVER['ENDING'] === 'abrupt') {
    register_shutdown_function(fn () => exit); // after a fatal error, neither later ones nor destructors run then
}

$options = ['ttl' => 300, 'wait' => 10, 'autoRenew' => isset($_SERVER['AUTO_RENEW'])];
$locks->acquire("$name/acquired", ...$options);
$withLock = fn () => $locks->withLock($name, $work, ...$options);
$once = fn () => $locks->once($name, $withLock, ...$options);
$locks->withLock("$name/job", $once, ...$options, holdAtLeast: 3600);
