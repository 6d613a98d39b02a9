"""Distributed locks, semaphores and idempotent execution through the Holdfast daemon.

Use Client in blocking code and AsyncClient with asyncio:

    locks = holdfast.Client("http://127.0.0.1:4653")
    with locks.lock("orders/42", wait=10) as lease:
        save(order, fencing_token=lease.token)
"""

from ._async import AsyncClient, AsyncLease, AsyncLock
from ._base import BaseLease, current_lease
from ._errors import ConflictError, HeldError, HoldfastError, LostError, NoEffectError, UnavailableError
from ._options import LockOptions, OnceOptions
from ._sync import Client, Lease, Lock

__all__ = [
    "AsyncClient",
    "AsyncLease",
    "AsyncLock",
    "BaseLease",
    "Client",
    "ConflictError",
    "HeldError",
    "HoldfastError",
    "Lease",
    "Lock",
    "LockOptions",
    "LostError",
    "NoEffectError",
    "OnceOptions",
    "UnavailableError",
    "current_lease",
]
