"""Keyword arguments and their translation into requests."""

import hashlib
import math
import os
import socket
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, TypedDict

Duration = float | timedelta  # a number is in seconds


class _CommonOptions(TypedDict, total=False):
    wait: Duration | None
    """How long to wait while the lock is held or unavailable. Zero tries once. The default is unlimited."""
    ttl: Duration | None
    """How long the lock outlives a crashed holder. The default is the daemon's --ttl."""
    label: str | None
    """The holder name shown by the CLI and the console. The default has the host name and process ID."""


class LockOptions(_CommonOptions, total=False):
    """The keyword arguments of `lock` and `acquire`. Durations are seconds or timedeltas."""

    shared: bool
    """Acquire a read lock, which excludes only exclusive holders."""
    limit: int
    """The number of concurrent holders, by default 1. All callers must use the same limit."""
    hold_at_least: Duration
    """Keep the lock taken for this long after the grant, even if it is released sooner."""


class OnceOptions(_CommonOptions, total=False):
    """The keyword arguments of `once`. Durations are seconds or timedeltas."""

    payload: bytes | str | None
    """The input. Reusing the key with another payload raises ConflictError."""
    retention: Duration | None
    """How long to keep the result. The default is 24 hours."""
    at_most_once: bool
    """Raise ConflictError instead of repeating an interrupted run."""
    prefix: str
    """The access token's prefix, if it has one."""


@dataclass(frozen=True)
class Request:
    """A validated acquisition, which may be performed any number of times."""

    path: str
    name: str
    fields: dict[str, Any]
    wait: float
    hold_at_least: float = 0

    @property
    def is_run(self) -> bool:
        """Whether the lock protects an idempotent run."""
        return "key" in self.fields


def lock_request(name: str, options: LockOptions) -> Request:
    fields = _common_fields(options, LockOptions.__optional_keys__)
    limit = options.get("limit", 1)
    if limit < 1:
        raise ValueError(f"invalid limit {limit!r}: must be at least 1")
    if options.get("shared") and limit != 1:
        raise ValueError(f"invalid limit {limit!r}: pass either shared or limit, not both")
    fields.update(name=name, limit=-1 if options.get("shared") else limit)
    hold_at_least = seconds("hold_at_least", options.get("hold_at_least", 0), allow_zero=True)
    fields["hold_at_least_ms"] = millis(hold_at_least)
    return Request("/v1/acquire", name, fields, _wait(options), hold_at_least)


def once_request(key: str, options: OnceOptions) -> Request:
    fields = _common_fields(options, OnceOptions.__optional_keys__)
    prefix = options.get("prefix", "")
    fields.update(key=key, prefix=prefix, at_most_once=options.get("at_most_once", False))
    if (retention := options.get("retention")) is not None:
        fields["retention_ms"] = millis(seconds("retention", retention))
    if (payload := options.get("payload")) is not None:
        fields["payload_sha256"] = hashlib.sha256(payload.encode() if isinstance(payload, str) else payload).hexdigest()
    return Request("/v1/once/begin", f"{prefix}once/{key}", fields, _wait(options))


def _common_fields(options: _CommonOptions, known: frozenset[str]) -> dict[str, Any]:
    if unknown := options.keys() - known:
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}: expected one of {', '.join(sorted(known))}")
    fields: dict[str, Any] = {}
    if (ttl := options.get("ttl")) is not None:
        fields["ttl_ms"] = millis(seconds("ttl", ttl))
    if label := options.get("label"):
        fields["label"] = label
    return fields


def _wait(options: _CommonOptions) -> float:
    wait = options.get("wait")
    return math.inf if wait is None or wait == math.inf else seconds("wait", wait, allow_zero=True)


def default_label() -> str:
    return f"{socket.gethostname()}/python[{os.getpid()}]"


def seconds(option: str, value: Duration, *, allow_zero: bool = False) -> float:
    number = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(number, bool) or not isinstance(number, int | float):
        raise TypeError(f"invalid {option} {value!r}: expected a number of seconds or a timedelta")
    if not (0 < number < math.inf or (allow_zero and number == 0)):
        raise ValueError(f"invalid {option} {value!r}: must be finite and {'at least' if allow_zero else 'above'} 0")
    return number


def millis(duration: float) -> int:
    """Convert seconds to whole milliseconds, rounding up. A negative duration becomes zero."""
    return max(0, math.ceil(duration * 1000))
