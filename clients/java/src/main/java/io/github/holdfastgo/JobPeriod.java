package io.github.holdfastgo;

import java.time.DayOfWeek;
import java.time.Duration;
import java.time.Instant;
import java.time.YearMonth;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.time.temporal.ChronoUnit;
import java.util.Map;
import java.util.Objects;

/**
 * How often a job should succeed. Every language names the periods alike, which the tests check
 * against jobs/testdata/periods.csv.
 *
 * @param unit the length of a period
 * @param zone the schedule's time zone, or null for the JVM's default
 */
record JobPeriod(ChronoUnit unit, ZoneId zone) {
  private static final Map<ChronoUnit, Duration> LENGTHS =
      Map.of(
          ChronoUnit.MINUTES, Duration.ofMinutes(1),
          ChronoUnit.HOURS, Duration.ofHours(1),
          ChronoUnit.DAYS, Duration.ofDays(1),
          ChronoUnit.WEEKS, Duration.ofDays(7),
          ChronoUnit.MONTHS, Duration.ofDays(31));

  /** Minutes and hours are named in UTC, because a local hour repeats when the clocks go back. */
  private static final DateTimeFormatter UTC_MINUTE =
      DateTimeFormatter.ofPattern("uuuu-MM-dd'T'HH:mm'Z'").withZone(ZoneOffset.UTC);

  JobPeriod {
    Objects.requireNonNull(unit, "unit");
    if (!LENGTHS.containsKey(unit)) {
      throw new IllegalArgumentException(
          "the period is " + unit.name() + "; it must be MINUTES, HOURS, DAYS, WEEKS or MONTHS");
    }
  }

  /** Returns the nominal length of a period. */
  Duration length() {
    return LENGTHS.get(unit);
  }

  /** Returns how long a success is remembered, which allows for a host whose clock is behind. */
  Duration retention() {
    return length().multipliedBy(2).plusHours(1);
  }

  /** Returns the name of the period that contains an instant, such as "2027-03-28". */
  String nameAt(Instant instant) {
    // A timer that is due at midnight may fire a few milliseconds early.
    Instant nearestSecond = instant.plusMillis(500).truncatedTo(ChronoUnit.SECONDS);
    ZonedDateTime local = nearestSecond.atZone(zone == null ? ZoneId.systemDefault() : zone);
    return switch (unit) {
      case MINUTES -> UTC_MINUTE.format(local);
      case HOURS -> UTC_MINUTE.format(local.minusMinutes(local.getMinute()));
      case DAYS -> local.toLocalDate().toString();
      case WEEKS -> "week-" + local.toLocalDate().with(DayOfWeek.MONDAY);
      case MONTHS -> YearMonth.from(local).toString();
      default -> throw new AssertionError(unit);
    };
  }
}
