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

_WRITING_SQL = re.compile(
    r"\b(?:(?:insert|replace|merge)(?:\s+\w+){0,2}\s+into|delete\s+from|update(?:\s+\S+){1,3}\s+set)\b", re.IGNORECASE
)
_OPT_OUT = "if the work does not depend on that transaction, pass in_transaction=True"

_listening = threading.Lock()
_infos: weakref.WeakKeyDictionary[Any, dict[str, Any]] = weakref.WeakKeyDictionary()  # Session.info, by connection


class Watch:
    """The sessions that are used under one acquisition. Create it once the locks are held."""

    def __init__(self, subject: str, refuse: Callable[[str], None], *, allows_older: bool) -> None:
        self._subject = subject
        self._refuse = refuse
        self._oldest_allowed = 0 if allows_older else time.perf_counter_ns()
        self._sessions: weakref.WeakSet[Any] = weakref.WeakSet()
        self._stale: weakref.WeakSet[Any] = weakref.WeakSet()  # the states of objects that were loaded before the lock

    def check_use(self, session: Any) -> None:
        """Refuse a session that may not see what the lock's previous holder has written."""
        is_new = session not in self._sessions
        self._sessions.add(session)
        if not is_new or not self._oldest_allowed or _has_outer_transaction(session):
            return
        if not session.expire_on_commit:  # otherwise no value outlasts its transaction
            self._stale.update(session.identity_map.all_states())
        if session.in_transaction() and session.info.get(_BEGAN_AT, 0) < self._oldest_allowed:
            self._sessions.discard(session)  # so that its next use is refused too
            self._refuse(
                f"the transaction of this SQLAlchemy session began before {self._subject}, as it does with a query "
                "for the login, so its objects may be stale: build the lock's name, then call session.commit() before "
                f"you take the lock, and session.refresh() on each object inside it; {_OPT_OUT}"
            )

    def check_change(self, state: Any, column: str) -> None:
        """Refuse to overwrite a value that the lock's previous holder may have changed."""
        if state in self._stale and column in state.dict:
            self._refuse(
                f"this {state.class_.__name__} was loaded before {self._subject}, and another query returns the same "
                f"stale values: call session.refresh() on it inside the lock, before you read it; {_OPT_OUT}"
            )

    def note_refresh(self, state: Any) -> None:
        self._stale.discard(state)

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
    event, orm = sys.modules["sqlalchemy.event"], sys.modules["sqlalchemy.orm"]
    listeners: dict[str, Callable[..., None]] = {
        "after_transaction_create": _on_begin,
        "after_begin": _on_connect,
        "after_transaction_end": _on_end,
        "do_orm_execute": _on_execute,
        "before_flush": _on_use,
        "before_attach": _on_use,
    }
    for name, listener in listeners.items():
        event.listen(orm.Session, name, listener)
    event.listen(orm.Mapper, "refresh", _on_refresh, raw=True)
    event.listen(sys.modules["sqlalchemy.engine"].Engine, "after_cursor_execute", _on_statement)


@functools.cache
def _listen_to_columns(mapper: Any) -> None:
    """Changing an object that was loaded before the lock causes no event of its session until the flush."""
    for column in mapper.column_attrs:
        sys.modules["sqlalchemy.event"].listen(column.class_attribute, "set", _on_set, raw=True)


def _on_begin(session: Any, transaction: Any) -> None:
    if transaction.parent is None:
        session.info[_BEGAN_AT] = time.perf_counter_ns()
        _on_use(session)


def _on_connect(session: Any, transaction: Any, connection: Any) -> None:
    _infos[connection] = session.info


def _on_end(session: Any, transaction: Any) -> None:
    if transaction.parent is None:
        session.info.pop(_HAS_WRITTEN, None)


def _on_execute(execution: Any) -> None:
    for mapper in execution.all_mappers:
        _listen_to_columns(mapper)
    _on_use(execution.session)


def _on_statement(connection: Any, cursor: Any, statement: str, *_: object) -> None:
    """Note a write, which the session no longer lists once it has been flushed, and never lists if it was SQL."""
    is_watched = any(_caller.watches()) and connection in _infos
    if is_watched and _WRITING_SQL.search(statement) and not _has_autocommit(connection):
        _infos[connection][_HAS_WRITTEN] = True


def _has_autocommit(connection: Any) -> bool:
    """An engine's own isolation level shows only in the driver's connection."""
    if connection.get_execution_options().get("isolation_level") == "AUTOCOMMIT":
        return True
    return getattr(connection.connection.dbapi_connection, "autocommit", False) is True


def _on_set(state: Any, value: object, old_value: object, initiator: Any) -> None:
    if state.session:
        _on_use(state.session)
        for watch in _caller.watches():
            watch.check_change(state, initiator.key)


def _on_refresh(state: Any, *_: object) -> None:
    for watch in _caller.watches():
        watch.note_refresh(state)


def _on_use(session: Any, *_: object) -> None:
    for watch in _caller.watches():
        watch.check_use(session)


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
