"""The calendar periods of scheduled jobs. Every language must give them the names that Go's package jobs does."""

import math
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Literal
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

Unit = Literal["minute", "hour", "day", "week", "month"]

# These durations are in seconds.
HOUR = 3600
DAY = 24 * HOUR
LENGTHS: dict[Unit, int] = {"minute": 60, "hour": HOUR, "day": DAY, "week": 7 * DAY, "month": 31 * DAY}


def period_name(unit: Unit, zone: str | tzinfo | None, timestamp: float) -> str:
    """Return the name of the period that contains a Unix time, such as "2027-03-28". Without a zone, use local time."""
    second = math.floor(timestamp + 0.5)  # a timer may fire slightly early
    local = datetime.fromtimestamp(second, _load_zone(zone))
    match unit:
        case "minute":
            return _utc_minute(second)
        case "hour":  # in some zones, it begins at half past the hour in UTC
            return _utc_minute(second - 60 * local.minute)
        case "day":
            return local.date().isoformat()
        case "week":
            monday = local.date() - timedelta(days=local.weekday())
            return f"week-{monday.isoformat()}"
        case "month":
            return local.strftime("%Y-%m")
    raise ValueError(f"invalid once_per {unit!r}: expected one of {', '.join(LENGTHS)}")


def _utc_minute(timestamp: int) -> str:
    # A local time would be ambiguous when daylight saving time ends.
    return datetime.fromtimestamp(timestamp, UTC).strftime("%Y-%m-%dT%H:%MZ")


def _load_zone(zone: str | tzinfo | None) -> tzinfo | None:
    if zone is None or isinstance(zone, tzinfo):
        return zone
    if not isinstance(zone, str):
        raise TypeError(f"invalid zone {zone!r}: expected a name, such as 'Europe/London', or a tzinfo")
    if zone == "UTC":  # ZoneInfo needs a time zone database even for this
        return UTC
    try:
        return ZoneInfo(zone)
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:  # the name is used as a path
        raise ValueError(
            f"unknown zone {zone!r}: expected an IANA name, such as 'Europe/London'; if the name is right, this system "
            "lacks time zone data, so run 'pip install tzdata'"
        ) from error
