"""The events that a client passes to its hook, `on_event`."""

import contextvars
import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from logging import Logger, LoggerAdapter
from typing import Any

from ._errors import HoldfastError
from ._io import now


@dataclass(frozen=True, kw_only=True)
class Event:
    """A step in acquiring or holding one lock. A later release may add fields, and types that a hook must ignore.

    Each "waiting" is followed by exactly one of "acquired", "failed" and "replayed", and each "acquired" by exactly one
    of "released" and "lost". Reentering a lock has no events. An event contains no handle or other secret.
    """

    type: str
    """What has happened.

    - "waiting": a call has asked for the lock, which may be free.
    - "acquired": the lock was granted or adopted.
    - "failed": the call has ended without the lock.
    - "replayed": `once` has found a stored result, and needs no lock.
    - "released": the lease was released or detached. If the release failed, the event has its error.
    - "lost": the lease expired, was forcibly released, or outlasted `close`, or its run could not be recorded.
    """
    name: str
    """The lock name without the client's prefix. That is "once/KEY" for `once`, and "leader/NAME" for an election."""
    token: int = 0
    """The fencing token, or 0 before the grant."""
    duration: float = 0
    """The seconds spent waiting for or holding the lock. It is 0 for "waiting"."""
    error: BaseException | None = None
    """A copy of the error, without its traceback. Only a HoldfastError keeps its message and attributes."""


Hook = Callable[[Event], object]


class Reporter:
    """Reports the events of one wait, and of the hold that may follow it.

    Several threads may try to end either of them, and only the first one counts.
    """

    def __init__(self, hook: Hook, logger: Logger | LoggerAdapter[Any], name: str, since: float) -> None:
        self._hook = hook
        self._logger = logger
        self._name = name
        self._context = contextvars.copy_context()  # has the caller's trace, which a background thread lacks
        self._since = since  # the reading of now() at which the wait or the hold began
        self._token = 0
        self._pid = os.getpid()
        self._open: dict[str, bool] = {}  # has "wait" or "hold" until its end is reported; `pop` is atomic

    def waiting(self) -> None:
        self._open["wait"] = True
        self._report("waiting", 0)

    def acquired(self, token: int) -> None:
        self._token = token
        try:
            self.end_wait("acquired")
        finally:
            self._open["hold"] = True  # only now, or another thread's "lost" could reach the hook first

    def end_wait(self, kind: str, error: BaseException | None = None) -> None:
        if self._open.pop("wait", False):
            start = self._since
            self._since = now()
            self._report(kind, self._since - start, error)

    def end_hold(self, kind: str, error: BaseException | None) -> None:
        if self._open.pop("hold", False):
            self._report(kind, now() - self._since, error)
            # The context has the caller's previous block, whose reporter would keep the one before that, and so on.
            self._context = contextvars.Context()

    def _report(self, kind: str, duration: float, error: BaseException | None = None) -> None:
        if os.getpid() != self._pid:  # under gevent, the parent's greenlets go on running in a forked child
            return
        try:
            copy = None if error is None else redacted(error)
            event = Event(type=kind, name=self._name, token=self._token, duration=duration, error=copy)
            self._context.copy().run(self._hook, event)
        except Exception:  # Ctrl-C must reach the caller
            with suppress(Exception):
                self._logger.exception("on_event failed for the event %r of lock %r", kind, self._name)


def redacted(error: BaseException) -> BaseException:
    """Copy an error without its traceback and causes. Error trackers upload their variables, such as a handle."""
    kind = type(error)
    copy = kind.__new__(kind)  # the constructor of the application's own error could require anything
    if isinstance(error, HoldfastError):
        copy.args = error.args
        vars(copy).update(vars(error))
    return copy
