"""The events that a client passes to its hook, `on_event`."""

import contextvars
from collections.abc import Callable
from dataclasses import dataclass

from ._errors import HoldfastError
from ._io import now, on_background_thread
from ._session import Session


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
    """The seconds spent waiting, including in this process's queues, or holding the lock. It is 0 for "waiting"."""
    error: BaseException | None = None
    """A copy of the error, without its traceback. Only a HoldfastError keeps its message and attributes."""


Hook = Callable[[Event], object]


class Reporter:
    """Reports the events of one Hold in order. Several threads may try to end it, and only the first one counts."""

    def __init__(self, session: Session, hook: Hook, name: str, since: float) -> None:
        self._session = session
        self._hook = hook
        self._name = name
        self._context = contextvars.copy_context()  # has the caller's trace, which a background thread lacks
        self._since = since  # the reading of now() at which the wait or the hold began
        self._token = 0
        self._waiting = False
        self._holding = False

    def waiting(self) -> None:
        self._waiting = True
        self._report("waiting", 0)

    def acquired(self, token: int) -> None:
        self._token = token
        try:
            self.end_wait("acquired")
        finally:
            self._holding = True  # only now, or another thread's "lost" could reach the hook first

    def failed(self, error: BaseException) -> None:
        if not isinstance(error, GeneratorExit):
            self.end_wait("failed", error)
            return

        # The garbage collector is closing a coroutine, and may have interrupted code that holds the hook's own mutex.
        async def report() -> None:
            self.end_wait("failed", GeneratorExit())

        self._session.cleanups.submit(report)

    def end_wait(self, kind: str, error: BaseException | None = None) -> None:
        if not self._waiting:
            return
        self._waiting = False
        start = self._since
        self._since = now()
        self._report(kind, self._since - start, error)

    def end_hold(self, kind: str, error: BaseException | None) -> None:
        with self._session.mutex:
            was_holding = self._holding
            self._holding = False
        if was_holding:
            self._report(kind, now() - self._since, error)

    def _report(self, kind: str, duration: float, error: BaseException | None = None) -> None:
        if self._session.inherited:  # under gevent, the parent's greenlets go on running in a forked child
            return
        try:
            event = Event(type=kind, name=self._name, token=self._token, duration=duration, error=_redacted(error))
            self._context.copy().run(self._hook, event)
        except BaseException as failure:
            # Ctrl-C must reach the caller. But sys.exit() must not end a thread on which other leases depend.
            if not isinstance(failure, Exception) and not on_background_thread():
                raise
            self._session.logger.exception("on_event failed for the event %r of lock %r", kind, self._name)


def _redacted(error: BaseException | None) -> BaseException | None:
    """Copy an error without its traceback and causes. Error trackers upload their variables, such as the lease ID."""
    if error is None:
        return None
    kind = type(error)
    copy = kind.__new__(kind)  # the constructor of the application's own error could require anything
    if isinstance(error, HoldfastError):
        copy.args = error.args
        vars(copy).update(vars(error))
    return copy
