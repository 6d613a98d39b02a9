<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * The monotonic clock, and conversion to the API's unit of time. Times and durations are in seconds.
 *
 * @internal
 */
final class Time
{
    /** A century, which is beyond every limit of the daemon but cannot overflow. */
    private const MAX_SECONDS = 100 * 365 * 86400;

    /** On Linux, hrtime() stops during system suspend. The uptime does not, but is too coarse to replace it. */
    private const UPTIME_TOLERANCE = 0.02;

    /** The uptime is read only when the wall clock, which also counts a suspend, has drifted this far from hrtime(). */
    private const DRIFT_TOLERANCE = 0.005;

    /** The wall clock minus hrtime(), when the uptime was last read. */
    private static float $drift = INF;

    /** The uptime minus hrtime(), when the uptime was first read. */
    private static ?float $initialLag = null;

    private static float $suspended = 0.0;

    /** Returns hrtime() plus suspended(). */
    public static function now(): float
    {
        return hrtime(true) / 1e9 + self::suspended();
    }

    /** Returns how long the system has been suspended since the first call, or 0 if /proc/uptime is not accessible. */
    public static function suspended(): float
    {
        $elapsed = hrtime(true) / 1e9;
        $drift = microtime(true) - $elapsed;
        if (abs($drift - self::$drift) <= self::DRIFT_TOLERANCE) {
            return self::$suspended;
        }
        self::$drift = $drift;
        if (ini_get('open_basedir') || !is_readable('/proc/uptime')) {
            return self::$suspended;
        }
        $uptime = (float) file_get_contents('/proc/uptime');
        // One reading of hrtime() follows the uptime and the other precedes it, so a delay cannot hide a suspend.
        self::$initialLag ??= $uptime - hrtime(true) / 1e9;
        $suspended = $uptime - $elapsed - self::$initialLag;
        if ($suspended > self::$suspended + self::UPTIME_TOLERANCE) {
            self::$suspended = $suspended;
        }

        return self::$suspended;
    }

    public static function until(float $time): float
    {
        return max($time - self::now(), 0.0);
    }

    /** Converts the named argument to milliseconds, rounding up. */
    public static function millis(string $name, float $seconds): int
    {
        if (!($seconds >= 0 && $seconds <= self::MAX_SECONDS)) {
            throw new \InvalidArgumentException("$name is $seconds seconds; it must be between zero and 100 years");
        }

        return (int) ceil($seconds * 1000);
    }

    /** Like millis(), but rejects zero, which the daemon would replace with a default. */
    public static function positiveMillis(string $name, float $seconds): int
    {
        if ($seconds <= 0) {
            throw new \InvalidArgumentException("$name is $seconds seconds; it must be positive");
        }

        return self::millis($name, $seconds);
    }

    /**
     * Returns a random delay before a retry, given the number of earlier retries. It grows from at most 0.5 to at most
     * 2 seconds, but stays within a quarter of the time until the deadline.
     */
    public static function retryDelay(float $deadline, int $retries = 0): float
    {
        $delay = random_int(100, 500) / 1000 * min($retries + 1, 4);

        return min($delay, max(self::until($deadline) / 4, 0.01));
    }

    /** Sleeps for retryDelay(). */
    public static function backOff(float $deadline, int $retries = 0): void
    {
        usleep((int) (self::retryDelay($deadline, $retries) * 1e6));
    }
}
