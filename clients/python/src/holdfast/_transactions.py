"""Keeps a lock from ending before the caller's transaction does. This covers Django; see also _sqlalchemy."""

import sys
from collections.abc import Sequence
from typing import Any

from . import _caller
from ._protocol import Json
from ._session import Session


def _connections() -> list[Any]:
    """Return the calling thread's connections."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)  # never import Django ourselves
    if not connections or not sys.modules["django.conf"].settings.configured:
        return []
    return list(connections.all(initialized_only=True))


def open_transaction() -> str | None:
    """Return the alias of a database on which the calling thread has an atomic block, except for a test case's."""
    for connection in _connections():
        # Django has no public way to ask. Its own atomic(durable=True) reads the same attributes.
        if not all(block._from_testcase for block in connection.atomic_blocks):
            return str(connection.alias)
    return None


def _manual_transaction() -> str | None:
    """Return the alias of a database on which the calling thread is always in a transaction: autocommit is off."""
    for connection in _connections():
        if connection.connection is not None and not connection.in_atomic_block and not connection.get_autocommit():
            return str(connection.alias)
    return None


def guarded_subject(session: Session, request: Json, names: Sequence[str]) -> str | None:
    """Return a description of the lock that a request takes, or None if that need not enclose a transaction."""
    if request.get("limit", 1) > 1:  # a semaphore limits the load, and protects no data
        return None
    if request["op"] == "adopt":
        return "the adopted lock"
    new = set(names) - {lease.name for lease in _caller.leases_on(session, names)}
    return f"lock {min(new)!r}" if new else None  # otherwise the caller's own leases enclose the transaction


def refuse_open_transaction(session: Session, request: Json, names: Sequence[str]) -> None:
    """Raise RuntimeError if the request's work would commit after its lock has ended, or roll back once it is done."""
    atomic = open_transaction()
    alias = atomic or _manual_transaction()
    subject = alias and guarded_subject(session, request, names)
    if not subject:
        return
    if not atomic:
        raise RuntimeError(
            f"{subject} could end before the work is committed, because autocommit is off on database {alias!r}: turn "
            "it on and call transaction.atomic() inside the lock; if you call transaction.commit() both before the "
            "lock and inside it, pass in_transaction=True"
        )
    raise RuntimeError(
        f"{subject} could end before the open transaction on database {alias!r} is committed or rolled back: take the "
        "lock first and call transaction.atomic() inside it, and with ATOMIC_REQUESTS, decorate the view with "
        "@transaction.non_atomic_requests (outermost, or around as_view() for a class); if the work does not use that "
        "transaction, pass in_transaction=True"
    )
