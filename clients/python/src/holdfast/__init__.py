"""Distributed locks, semaphores, leader election and idempotent execution on Redis, PostgreSQL and other stores.

Use Client in blocking code and AsyncClient with asyncio. The module holdfast.testing has a fake of each.

    locks = holdfast.Client()  # reads HOLDFAST_STORE
    with locks.lock("orders/42", wait=5) as lease:
        save(order, fencing_token=lease.token)

The API consists of the names in `__all__`, here and in holdfast.testing and holdfast.otel. Modules and members whose
names begin with an underscore are internal, and so are the constructors of leases and locks.
"""

from ._async import AsyncClient, AsyncLease, AsyncLock
from ._caller import current_lease, without_leases
from ._errors import (
    ClosedError,
    ConflictError,
    DeadlockError,
    HeldLock,
    HeldTooLongError,
    HoldfastError,
    LockHeldError,
    LockLostError,
    NoEffectError,
    NotRecordedError,
    SelfDeadlockError,
    UnavailableError,
)
from ._events import Event
from ._info import Contender, JobInfo, JobList, JobRun, LockInfo, LockList, Pause
from ._lease import BaseLease
from ._options import JobOptions, LockOptions, OnceOptions
from ._sync import Client, Lease, Lock

__all__ = [
    "AsyncClient",
    "AsyncLease",
    "AsyncLock",
    "BaseLease",
    "Client",
    "ClosedError",
    "ConflictError",
    "Contender",
    "DeadlockError",
    "Event",
    "HeldLock",
    "HeldTooLongError",
    "HoldfastError",
    "JobInfo",
    "JobList",
    "JobOptions",
    "JobRun",
    "Lease",
    "Lock",
    "LockHeldError",
    "LockInfo",
    "LockList",
    "LockLostError",
    "LockOptions",
    "NoEffectError",
    "NotRecordedError",
    "OnceOptions",
    "Pause",
    "SelfDeadlockError",
    "UnavailableError",
    "current_lease",
    "without_leases",
]
