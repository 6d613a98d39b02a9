// The calendar periods of scheduled jobs. Hosts share a job through the names of its periods, so those must be the
// same as in jobs/period.go and the other clients.

import { inspect } from "node:util";
import type { PeriodUnit } from "./types.js";

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const DAY_MS = 24 * HOUR_MS;

// Intl accepts zones that the other clients refuse: offsets, in newer versions of Node.js, and ICU's own abbreviations,
// in which "BST" is Bangladesh and "AST" is Alaska. These are the only three-letter names in the IANA database.
const SHORT_ZONES = ["CET", "EET", "EST", "GMT", "HST", "MET", "MST", "PRC", "ROC", "ROK", "UCT", "UTC", "WET"];
const OFFSET_OR_ABBREVIATION = /^[+-]|^[a-z]{3}$/i;

/** The nominal length of each period. A month counts as the longest one. */
export const PERIOD_MS = { minute: MINUTE_MS, hour: HOUR_MS, day: DAY_MS, week: 7 * DAY_MS, month: 31 * DAY_MS };

/**
 * Returns the name of the period that contains an instant, which is in milliseconds since the epoch. An undefined zone
 * means local time.
 *
 * @throws `RangeError` for an unknown unit or zone.
 */
export function periodName(unit: PeriodUnit, zone: string | undefined, atMs: number): string {
  // A timer that is due at midnight may fire a few milliseconds early.
  const instant = Math.round(atMs / 1000) * 1000;
  const { date, minute } = wallClock(instant, zone);
  switch (unit) {
    // Minutes and hours are named in UTC, because a local time occurs twice when the clocks go back.
    case "minute":
      return formatMinute(instant);
    case "hour":
      return formatMinute(instant - minute * MINUTE_MS);
    case "day":
      return formatDate(date);
    case "week": {
      const daysSinceMonday = (new Date(date).getUTCDay() + 6) % 7;
      return `week-${formatDate(date - daysSinceMonday * DAY_MS)}`;
    }
    case "month":
      return formatDate(date).slice(0, "YYYY-MM".length);
    default:
      throw new RangeError(`invalid oncePer ${inspect(unit)}: expected one of ${Object.keys(PERIOD_MS).join(", ")}`);
  }
}

/** Returns the zone's date and its minute of the hour. The date is a midnight in UTC, where every day has 24 hours. */
function wallClock(instant: number, zone: string | undefined): { date: number; minute: number } {
  const parts = formatIn(zone).formatToParts(instant);
  const field = (type: string) => Number(parts.find((part) => part.type === type)!.value);
  return { date: Date.UTC(field("year"), field("month") - 1, field("day")), minute: field("minute") };
}

function formatIn(timeZone: string | undefined): Intl.DateTimeFormat {
  if (timeZone && OFFSET_OR_ABBREVIATION.test(timeZone) && !SHORT_ZONES.includes(timeZone)) throw invalidZone(timeZone);
  const fields = { year: "numeric", month: "numeric", day: "numeric", minute: "numeric" } as const;
  try {
    return new Intl.DateTimeFormat("en-US", { ...fields, timeZone });
  } catch (cause) {
    throw invalidZone(timeZone, { cause });
  }
}

function invalidZone(zone: string | undefined, options?: ErrorOptions): RangeError {
  const remedy = 'expected an IANA time zone such as "Europe/London", or no zone for local time';
  return new RangeError(`invalid zone ${inspect(zone)}: ${remedy}`, options);
}

function formatDate(instant: number): string {
  return new Date(instant).toISOString().slice(0, "YYYY-MM-DD".length);
}

function formatMinute(instant: number): string {
  return new Date(instant).toISOString().slice(0, "YYYY-MM-DDThh:mm".length) + "Z";
}
