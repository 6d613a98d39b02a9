"""The bound on calls in flight, each of which takes a connection.

The Node.js and Java clients follow the same rules:
https://github.com/holdfast-go/holdfast/blob/main/docs/development/decisions/026-client-waits.md.
"""

import copy
import math
from collections.abc import Awaitable, Callable, Hashable
from typing import Literal, NamedTuple, TypeVar, get_args

from ._errors import UnavailableError
from ._io import IO, FairSemaphore, Mutex, Signal, now

T = TypeVar("T")

# Each queue has its own permits. In an outage, retries keep theirs for long, and a job cannot wait for one.
QueueName = Literal["ordinary", "retries", "jobs"]

MAX_REQUESTS = 64  # in flight from each queue

# The seconds by which a moving queue can extend a deadline. Under a lasting overload, the queue would grow without end.
MAX_EXTENSION = 60.0


class Admission(NamedTuple):
    """Where a call queues, and for how long."""

    group: Hashable  # groups are served round-robin, so a call does not wait for the whole backlog of another group
    queue: QueueName = "ordinary"
    deadline: float = 0  # when to give up, as a reading of now(); the default is the client's timeout from now
    strict: bool = False  # give up at the deadline even if the calls ahead are being served


class Limiter:
    def __init__(self, timeout: float, pool_setting: str | None, mutex: Mutex) -> None:
        self._timeout = timeout
        self._pool_setting = pool_setting
        self._queues = {name: FairSemaphore(MAX_REQUESTS, mutex) for name in get_args(QueueName)}
        self._served_at = -math.inf  # when an attempt last ended without UnavailableError
        self._outage_at = -math.inf  # when one last met an outage
        self._answered_at = -math.inf  # when one last met anything else
        self._paused_at = -math.inf  # when one last met a pause
        self._pause: UnavailableError | None = None

    async def run(self, io: IO, admission: Admission, call: Callable[[], Awaitable[T]]) -> T:
        """Make the call once it has a permit, or raise UnavailableError if none comes in time."""
        queue = self._queues[admission.queue]
        entered = now()
        ticket = Signal()
        try:
            queue.join(ticket, admission.group)
            while not ticket.is_set:
                remaining = self._current_deadline(admission, entered) - now()
                if remaining <= 0:
                    raise self._not_admitted()
                await io.wait([ticket], remaining)
            return await call()
        finally:
            queue.leave(ticket, admission.group)

    def _current_deadline(self, admission: Admission, entered: float) -> float:
        if admission.strict:
            return admission.deadline
        # A burst on a healthy store must not fail, so the timeout starts over whenever a call is served.
        moved_at = min(max(self._served_at, entered), entered + MAX_EXTENSION)
        return max(admission.deadline, moved_at + self._timeout)

    def record(self, error: Exception | None) -> None:
        """Note how an admitted call's attempt has ended, for the calls that are queued behind it."""
        if not isinstance(error, UnavailableError):
            self._served_at = self._answered_at = now()
        elif error.is_outage:
            self._outage_at = now()
        else:
            self._answered_at = now()
            if error.paused:
                self._paused_at = now()
                self._pause = copy.copy(error)  # the original's traceback would keep the call in memory

    def _not_admitted(self) -> UnavailableError:
        """Return the error of a call that got no permit. It is an outage only if the calls ahead met nothing else."""
        recently = now() - self._timeout
        if self._pause and self._paused_at >= recently:
            return copy.copy(self._pause)
        if self._answered_at >= recently or self._outage_at < recently:
            return self._refusal()
        return UnavailableError(f"the {MAX_REQUESTS} requests ahead of this one are failing or get no response")

    def _refusal(self) -> UnavailableError:
        setting = self._pool_setting
        other_remedy = f"raise {setting} in the store's URL" if setting else "let them wait longer"
        return UnavailableError(
            f"the client had {MAX_REQUESTS} requests in flight for the whole wait; if the daemon is up, make fewer "
            f"calls at a time, or {other_remedy}",
            code="refused",
        )
