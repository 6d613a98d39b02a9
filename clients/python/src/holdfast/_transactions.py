"""Keeps a lock from ending before the caller's transaction does. Only Django's transactions can be seen from here."""

import sys
from collections.abc import Sequence

from . import _caller
from ._protocol import Json
from ._session import Session


def open_transaction() -> str | None:
    """Return the alias of a database on which the calling thread has a transaction, except for a test case's."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)  # never import Django ourselves
    if not connections or not sys.modules["django.conf"].settings.configured:
        return None
    for connection in connections.all(initialized_only=True):
        # Django has no public way to ask. Its own atomic(durable=True) reads the same attributes.
        if not all(block._from_testcase for block in connection.atomic_blocks):
            return str(connection.alias)
    return None


def refuse_open_transaction(session: Session, request: Json, names: Sequence[str]) -> None:
    """Raise RuntimeError if the request's work would commit after its lock has ended, or roll back once it is done."""
    is_semaphore = request.get("limit", 1) > 1  # it limits the load, and protects no data
    alias = None if is_semaphore else open_transaction()
    if alias is None:
        return
    if request["op"] == "adopt":
        subject = "the adopted lock"
    elif new := set(names) - {lease.name for lease in _caller.leases_on(session, names)}:
        subject = f"lock {min(new)!r}"
    else:  # the caller's own leases enclose the transaction
        return
    raise RuntimeError(
        f"{subject} could end before the open transaction on database {alias!r} is committed or rolled back: take the "
        "lock first and call transaction.atomic() inside it, and with ATOMIC_REQUESTS, decorate the view with "
        "@transaction.non_atomic_requests (outermost, or around as_view() for a class); if the work does not use that "
        "transaction, pass in_transaction=True"
    )
