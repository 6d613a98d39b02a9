"""Keeps the transaction of a SQLAlchemy session inside its lock.

A session belongs to no thread or task, so this learns of one only from the events that it emits under a lock. The
client does not depend on SQLAlchemy, and never imports it.
"""

import functools
import re
import sys
import threading
import time
import weakref
from collections.abc import Callable
from typing import Any

from . import _caller

# Keys in Session.info, about its current transaction.
_BEGAN_AT = "holdfast.began_at"
_HAS_WRITTEN = "holdfast.has_written"

_WRITING_SQL = re.compile(r"\s*(insert|update|delete|merge|replace)\b", re.IGNORECASE)
_OPT_OUT = "if the work does not depend on that transaction, pass in_transaction=True"

_listening = threading.Lock()


class Watch:
    """The sessions that are used under one acquisition. Create it once the locks are held."""

    def __init__(self, subject: str, refuse: Callable[[str], None], *, allows_older: bool) -> None:
        self._subject = subject
        self._refuse = refuse
        self._oldest_allowed = 0 if allows_older else time.perf_counter_ns()
        self._sessions: weakref.WeakSet[Any] = weakref.WeakSet()

    def check_use(self, session: Any) -> None:
        """Refuse a session that may not see what the lock's previous holder has written."""
        self._sessions.add(session)
        is_older = session.in_transaction() and session.info.get(_BEGAN_AT, 0) < self._oldest_allowed
        if is_older and not _has_outer_transaction(session):
            self._refuse(
                f"the transaction of this SQLAlchemy session began before {self._subject}, as it does with a query "
                "for the login, so its objects may be stale: call session.commit() before you take the lock, and "
                f"session.refresh() on each object inside it; {_OPT_OUT}"
            )

    def check_end(self) -> None:
        """Refuse changes that the lock's next holder would not see."""
        if any(_has_changes(session) and not _has_outer_transaction(session) for session in self._sessions):
            self._refuse(
                f"{self._subject} has ended before the changes in a SQLAlchemy session were committed: call "
                f"session.commit() inside it, and not in a dependency or after it; {_OPT_OUT}"
            )


def listen() -> bool:
    """Listen to all sessions from now on and return True, unless the application has not imported SQLAlchemy's ORM."""
    if not hasattr(sys.modules.get("sqlalchemy.orm"), "Session"):
        return False
    with _listening:
        _listen_to_sessions()
    return True


@functools.cache
def _listen_to_sessions() -> None:
    listeners: dict[str, Callable[..., None]] = {
        "after_transaction_create": _on_begin,
        "after_transaction_end": _on_end,
        "do_orm_execute": _on_execute,
        "before_flush": lambda session, *_: _on_use(session, writes=True),
        "before_attach": lambda session, _: _on_use(session, writes=False),
    }
    for name, listener in listeners.items():
        sys.modules["sqlalchemy.event"].listen(sys.modules["sqlalchemy.orm"].Session, name, listener)


@functools.cache
def _listen_to_columns(mapper: Any) -> None:
    """Changing an object that was loaded before the lock causes no event of its session until the flush."""
    for column in mapper.column_attrs:
        sys.modules["sqlalchemy.event"].listen(column.class_attribute, "set", _on_set, raw=True)


def _on_begin(session: Any, transaction: Any) -> None:
    if transaction.parent is None:
        session.info[_BEGAN_AT] = time.perf_counter_ns()
        _on_use(session, writes=False)


def _on_end(session: Any, transaction: Any) -> None:
    if transaction.parent is None:
        session.info.pop(_HAS_WRITTEN, None)


def _on_execute(execution: Any) -> None:
    for mapper in execution.all_mappers:
        _listen_to_columns(mapper)
    text = getattr(execution.statement, "text", "")
    writes = execution.statement.is_dml or bool(_WRITING_SQL.match(text))
    _on_use(execution.session, writes=writes)


def _on_set(state: Any, *_: object) -> None:
    if state.session:
        _on_use(state.session, writes=False)


def _on_use(session: Any, *, writes: bool) -> None:
    """`writes` says that the changes go to the database now, after which the session no longer lists them."""
    for watch in _caller.watches():
        watch.check_use(session)
        if writes:
            session.info[_HAS_WRITTEN] = True


def _has_changes(session: Any) -> bool:
    if session.info.get(_HAS_WRITTEN) or session.new or session.deleted:
        return True
    return any(session.is_modified(instance) for instance in session.dirty)


def _has_outer_transaction(session: Any) -> bool:
    """Whether the session is bound to one connection, which is how a test suite puts each test into a transaction."""
    try:
        return isinstance(session.get_bind(), sys.modules["sqlalchemy.engine"].Connection)
    except Exception:  # it has a bind for each model or shard
        return False
