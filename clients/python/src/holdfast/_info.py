"""What a client reports about locks and jobs."""

from dataclasses import dataclass
from datetime import UTC, datetime

from ._protocol import Json


@dataclass(frozen=True, kw_only=True)
class Contender:
    """A holder of a lock, or a waiter for it. A later release may add fields."""

    owner: str
    """Identifies the contender to `force_release`. It is empty for a viewer, and for a waiter in the helper's queue."""
    label: str
    token: int
    """The fencing token, or 0 for a waiter."""
    age: float
    """The seconds since the lock was requested, including any wait."""
    released: bool = False
    """Whether the holder has finished, and the lock merely stays taken for the rest of `hold_at_least`."""


@dataclass(frozen=True, kw_only=True)
class Pause:
    """A time in which the store grants no locks, as after a restart or failover. A later release may add fields."""

    reason: str
    remaining: float | None = None
    """The seconds for which the pause should still last, or None if that is not known."""


@dataclass(frozen=True, kw_only=True)
class LockInfo:
    """A snapshot of a lock. A later release may add fields."""

    name: str
    holders: tuple[Contender, ...]
    waiters: tuple[Contender, ...]
    paused: Pause | None = None
    """The store's pause, if any. During one, a lock without holders may still be in use."""


@dataclass(frozen=True, kw_only=True)
class LockList:
    """The result of `list_locks`. A later release may add fields."""

    locks: tuple[LockInfo, ...]
    """The locks that have holders or waiters, sorted by name."""
    more: bool
    """Whether the limit has left some out."""
    paused: Pause | None
    """The store's pause, if any. During one, locks that are in use may be missing."""


@dataclass(frozen=True, kw_only=True)
class JobRun:
    """One run of a scheduled job. A later release may add fields."""

    started: datetime
    duration: float
    """The seconds that the run took, or has taken so far. It is 0 for an interrupted run."""
    outcome: str
    """One of "running", "succeeded", "failed", "interrupted", or "ended" if its scheduler reports no results."""
    label: str
    """Who ran it."""
    detail: str
    """The first 200 bytes of a failure's message, and otherwise empty."""


@dataclass(frozen=True, kw_only=True)
class JobInfo:
    """The record of a scheduled job. Its times are in UTC. A later release may add fields."""

    name: str
    state: str
    """The first that applies of "hung", "overdue", "failing", "running" and "ok"."""
    last_success: datetime | None
    """When the latest successful run ended, or None if there has been none."""
    last_run: JobRun


@dataclass(frozen=True, kw_only=True)
class JobList:
    """The result of `list_jobs`. A later release may add fields."""

    jobs: tuple[JobInfo, ...]
    """The jobs, sorted by name."""
    more: bool
    """Whether the limit has left some out."""


def to_lock_info(name: str, fields: Json, paused: Pause | None) -> LockInfo:
    holders = tuple(map(_contender, fields.get("holders", ())))
    waiters = tuple(map(_contender, fields.get("waiters", ())))
    return LockInfo(name=name, holders=holders, waiters=waiters, paused=paused)


def _contender(fields: Json) -> Contender:
    return Contender(
        owner=fields.get("owner", ""),
        label=fields.get("label", ""),
        token=int(fields.get("token", 0)),
        age=fields.get("age_ms", 0) / 1000,
        released=fields.get("released", False),
    )


def to_pause(fields: Json | None) -> Pause | None:
    if not fields:
        return None
    remaining_ms = fields.get("remaining_ms")
    return Pause(reason=fields["reason"], remaining=remaining_ms / 1000 if remaining_ms else None)


def to_job_info(fields: Json) -> JobInfo:
    last_run = JobRun(
        started=datetime.fromtimestamp(fields["started_ms"] / 1000, UTC),
        duration=fields["duration_ms"] / 1000,
        outcome=fields["outcome"],
        label=fields["label"],
        detail=fields["detail"],
    )
    success_ms = fields.get("last_success_ms")
    last_success = datetime.fromtimestamp(success_ms / 1000, UTC) if success_ms else None
    return JobInfo(name=fields["name"], state=fields["state"], last_success=last_success, last_run=last_run)
