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

    private static ?float $offset = null;

    /** Returns the time since an arbitrary origin. It counts system suspend if /proc/uptime is accessible. */
    public static function now(): float
    {
        $accessible = !ini_get('open_basedir') && is_readable('/proc/uptime');
        $uptime = $accessible ? (float) file_get_contents('/proc/uptime') : 0.0;
        $elapsed = hrtime(true) / 1e9;
        if (self::$offset === null || $uptime - $elapsed > self::$offset + self::UPTIME_TOLERANCE) {
            self::$offset = $uptime - $elapsed;
        }

        return $elapsed + self::$offset;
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

    /** Sleeps between two rounds of attempts, but not past the deadline. */
    public static function backOff(float $deadline): void
    {
        usleep((int) min(random_int(100_000, 400_000), self::until($deadline) * 1e6));
    }
}
