<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * A calendar period of a scheduled job. Hosts share a job through the names of its periods, so those must be the same
 * as in jobs/period.go and the other clients.
 *
 * @internal
 */
final class Period
{
    /** The default wait. It outlasts the lock of a host that has just crashed, if the TTL is the usual 30 seconds. */
    public const WAIT_SECONDS = 60.0;

    private const SECONDS = ['minute' => 60, 'hour' => 3600, 'day' => 86400, 'week' => 604800, 'month' => 31 * 86400];
    private const MINUTE_FORMAT = 'Y-m-d\TH:i\Z';

    /** Such as "2027-03-28". */
    public readonly string $name;

    /** The nominal length in seconds. A month counts as the longest one. */
    public readonly int $length;

    /**
     * Finds the period that contains an instant.
     *
     * @param ?string $zone Null means PHP's default time zone.
     * @param float $at In seconds since the epoch.
     * @throws \InvalidArgumentException If the unit or the zone is unknown.
     */
    public function __construct(string $unit, ?string $zone, float $at)
    {
        if (!isset(self::SECONDS[$unit])) {
            throw new \InvalidArgumentException("oncePer is \"$unit\"; it must be minute, hour, day, week or month");
        }
        $this->length = self::SECONDS[$unit];

        // A timer that is due at midnight may fire a few milliseconds early.
        $instant = (int) round($at);
        // When read as UTC, where every day has 24 hours, this gives the zone's date and time.
        $local = $instant + self::utcOffset($zone, $instant);
        $minute = (int) gmdate('i', $local);
        $daysSinceMonday = (int) gmdate('N', $local) - 1;
        $this->name = match ($unit) {
            // Minutes and hours are named in UTC, because a local time occurs twice when the clocks go back.
            'minute' => gmdate(self::MINUTE_FORMAT, $instant),
            'hour' => gmdate(self::MINUTE_FORMAT, $instant - $minute * self::SECONDS['minute']),
            'day' => gmdate('Y-m-d', $local),
            'week' => 'week-' . gmdate('Y-m-d', $local - $daysSinceMonday * self::SECONDS['day']),
            'month' => gmdate('Y-m', $local),
        };
    }

    /** Returns for how many seconds a success is remembered, which is long enough for a host whose clock is behind. */
    public function retention(): int
    {
        return 2 * $this->length + self::SECONDS['hour'];
    }

    /** Returns how many seconds the zone is ahead of UTC at an instant. */
    private static function utcOffset(?string $zone, int $instant): int
    {
        if ($zone !== null && !in_array($zone, \DateTimeZone::listIdentifiers(\DateTimeZone::ALL_WITH_BC), true)) {
            throw new \InvalidArgumentException(
                "zone is \"$zone\"; it must be an IANA time zone such as Europe/London, or omitted for PHP's default",
            );
        }
        // DateTimeZone takes a name such as CET for an abbreviation, which has no daylight saving time. The default
        // zone is always looked up in the time zone database, as every zone is in the other languages.
        $default = date_default_timezone_get();
        try {
            date_default_timezone_set($zone ?? $default);

            return idate('Z', $instant);
        } finally {
            date_default_timezone_set($default);
        }
    }
}
