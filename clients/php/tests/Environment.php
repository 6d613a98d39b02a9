<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use PHPUnit\Framework\Assert;

/** The servers and libraries that the tests use. */
final class Environment
{
    /** The process ID of the daemon, if startDaemon() has started one. */
    public static ?int $daemonPid = null;

    /** @var resource the daemon's process, which keeps its pipe open */
    private static $daemon;

    /** @var resource a temporary file, which PHP removes when this process exits */
    private static $log;

    /** Starts a daemon that lasts until this process exits, and returns its URL. */
    public static function startDaemon(): string
    {
        if (!shell_exec('command -v holdfastd')) {
            throw new \RuntimeException(
                "holdfastd is not on the PATH: run 'go install ./cmd/holdfastd' at the top of the repository and add "
                . '~/go/bin to the PATH, or set HOLDFAST_TEST_URL to the URL of a running daemon',
            );
        }

        // Laravel's shutdown functions and Symfony's destructors still need the daemon. So it is stopped only when
        // the pipe on its standard input closes, which happens after those have run.
        $script = 'exec 3<&0; (read -r _ <&3; kill $$) & exec holdfastd --store memory:// --listen 127.0.0.1:0'
            . ' --allow-anonymous';
        self::$log = tmpfile();
        $log = stream_get_meta_data(self::$log)['uri'];
        self::$daemon = proc_open($script, [['pipe', 'r'], self::$log, self::$log], $pipes);
        self::$daemonPid = proc_get_status(self::$daemon)['pid'];

        // The daemon logs the port that it was given once it is ready.
        while (!preg_match('~url=(http://\S+)\n~', file_get_contents($log), $match)) {
            if (!proc_get_status(self::$daemon)['running']) {
                throw new \RuntimeException("holdfastd did not start:\n" . file_get_contents($log));
            }
            usleep(20_000);
        }

        return $match[1];
    }

    /** Returns an environment variable, or skips the test with a reason that includes its meaning. */
    public static function requireVariable(string $name, string $meaning): string
    {
        return getenv($name) ?: Assert::markTestSkipped("needs $meaning in $name");
    }

    /** Skips the test unless the class, which is part of the Composer package, is installed. */
    public static function requireClass(string $class, string $package): void
    {
        if (!class_exists($class)) {
            Assert::markTestSkipped("needs $package: see 'Working on a client' in CONTRIBUTING.md");
        }
    }
}
