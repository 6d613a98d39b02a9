"""One wait for a lock or a set of locks, from the application's call until its work can begin."""

import json
import math
from asyncio import CancelledError, Task
from collections.abc import Sequence
from typing import Any

from . import _caller
from ._background import notifier
from ._call import Call, Observer
from ._errors import ConflictError, SelfDeadlockError
from ._events import Reporter, redacted
from ._helper import all_calls
from ._io import Signal, current_task, in_event_loop, in_top_level_code, is_stranded, now
from ._lease import HeldLease
from ._protocol import Failure, Json, refusal, to_error
from ._session import Session

# Work does not begin with less than this part of the TTL left, because it would have no margin for a slow renewal.
MIN_TTL_LEFT = 0.4
# The seconds before a request is repeated, so that a helper that keeps dying is not started in a tight loop.
REPEAT_DELAY = 1.0

LATE_GRANT = refusal(
    "the lock was granted, but lost before the work could begin: this process was frozen or blocked, or the store was "
    "too slow for the TTL"
)


class AlreadyDone(Exception):
    """An idempotency key or a job's period has a stored result, so there is no lock to acquire."""

    def __init__(self, key: str | None, result: Any) -> None:
        self.key = key
        self.result = result


class Acquisition(Observer):
    def __init__(self, session: Session, request: Json, names: Sequence[str]) -> None:
        """The names are those of the locks, in sorted order. `adopt` has none, and learns its name from the grant."""
        self.calls: Sequence[Call] = ()
        self.leases: list[HeldLease] = []
        self.start = now()
        self.campaigns = False  # the caller is a candidate, and goes on waiting even if the helper stops responding
        self._session = session
        self._request = request
        self._names = names
        default_wait = math.inf if request["op"] in ("lock", "once") else 0
        self._max_wait: float = request.get("wait_ms", default_wait) / 1000
        self._task = current_task() if session.is_async else None
        self._own: Sequence[HeldLease] = ()  # the caller's leases on the locks that it asks for
        self._reporters: dict[str, Reporter] = {}
        self._change = Signal()

    async def run(self) -> None:
        """Wait for the locks, and set `leases`. Raises AlreadyDone if a run is not needed.

        After any exception, the caller must call `abandon` and `report_failure`.
        """
        self._session.check_open()
        if not self._names and self._request["op"] != "adopt":
            return
        self._own = _caller.leases_on(self._session, self._names)
        if self._own and not self._request.get("reentrant"):
            await self._wait_for_own_leases()
        # Reentering a lock is neither a wait nor another hold.
        reentered = {lease.name for lease in self._own if not lease.ended.is_set}
        for name in self._names:
            if name not in reentered:
                self._check_may_wait(name)
                self._report_wait(name)

        while done := await self._ask():
            if "error" not in done:
                raise AlreadyDone(done.get("name"), self._decode_result(done))
            if not self._may_repeat_after(done["error"]):
                raise self._to_error(done["error"])
            await self._session.wait([self._session.closing], min(REPEAT_DELAY, self._wait_left()))
        self._make_leases()

    def abandon(self) -> None:
        """End the calls without waiting, unless they are done. This is safe to repeat, and on any thread."""
        for lease in self.leases:
            lease.abandon()
        for call in self.calls[len(self.leases) :]:
            call.end()

    def report_failure(self, error: BaseException) -> None:
        for reporter in self._reporters.values():
            if isinstance(error, AlreadyDone):
                reporter.end_wait("replayed")
            else:
                reporter.end_wait("failed", error)

    def report_failure_later(self, error: BaseException) -> None:
        if self._reporters:
            copy = redacted(error)
            notifier().submit(lambda: self.report_failure(copy))

    def changed(self) -> None:
        self._change.set()

    def tick(self, time: float) -> None:
        self.before_exit()

    def before_exit(self) -> None:
        if is_stranded(self._task):
            self._task = None
            self.abandon()
            self.report_failure_later(CancelledError())

    def task_on(self, name: str) -> Task[Any] | None:
        return self._task if name in self._names else None

    def _wait_left(self) -> float:
        return self.start + self._max_wait - now()

    def _check_may_wait(self, name: str) -> None:
        if self._max_wait and not self._session.is_async and in_event_loop() and not _may_block_loop(name):
            raise RuntimeError(
                f"waiting for lock {name!r} would block this thread's event loop, and with it any holder there: use "
                "AsyncClient, another thread, or wait=0"
            )

    async def _wait_for_own_leases(self) -> None:
        """Wait for the end of the leases that the calling task has inherited, or raise SelfDeadlockError.

        The client cannot tell whether their holder awaits this task. If it does, only a time limit ends the wait, so
        the call must have one.
        """
        may_wait = self._task and self._max_wait < math.inf and not any(map(_caller.has_taken, self._own))
        for lease in self._own:
            if may_wait and self._wait_left() > 0:
                await self._session.wait([lease.ended, self._session.closing], self._wait_left())
            self._session.check_open()
            if not lease.ended.is_set:
                raise self._self_deadlock(lease.name)

    def _self_deadlock(self, name: str) -> SelfDeadlockError:
        remedy = (
            "if this call is background work, start it inside without_leases(), or in an asyncio task with a limited "
            "wait that outlasts the holder"
        )
        if self._request.get("limit", 1) > 1:
            remedy += "; a caller gets only one permit of a semaphore, which a reentrant call shares"
        elif self._request["op"] == "lock":
            remedy += "; pass reentrant=True only for a call that the holder awaits or makes itself"
        return SelfDeadlockError(f"the caller already holds lock {name!r}: {remedy}")

    def _report_wait(self, name: str) -> None:
        if reporter := self._session.reporter(name, self.start):
            self._reporters[name] = reporter
            reporter.waiting()

    async def _ask(self) -> Json | None:
        """Send the request. Return None once all of its grants are kept, or else the `done` that ends it."""
        self._session.check_open()
        self.calls, send = self._session.prepare(self._message(), self.start, self, max(len(self._names), 1))
        send()
        while True:
            change = self._change = Signal()  # first, so that no message falls between the checks and the wait
            self._session.check_open()
            if done := self._find_end():
                self.abandon()
                return done
            # A late grant is kept, because a job that gave it back would run nowhere. The helper renews it or stops it.
            # If another thread has canceled the call, a `done` follows.
            if all(map(_has_timely_grant, self.calls)) and all(call.keep() for call in self.calls):
                return None
            await self._session.wait([change])

    def _message(self) -> Json:
        message = self._request.copy()
        if len(self._names) > 1:
            message |= {"op": "lock_all", "names": self._names}
        elif self._names:
            message.setdefault("name", self._names[0])  # a `once` has its key there
        if leases := [*self._own, *_caller.newest_leases(self._session)]:
            message["within"] = sorted({lease.call.id for lease in leases if lease.is_held})
        return message

    def _find_end(self) -> Json | None:
        """Return the reason why the request can get no leases any more, if there is one."""
        for call in self.calls:
            if call.done:
                return call.done if "error" in call.done or not call.granted else {"error": LATE_GRANT}
            if call.stop:
                # The lease itself reports a maximum hold time that has elapsed. Asking again would only meet it again.
                is_overdue = call.stop["error"]["kind"] == "held_too_long" and not call.stop.get("lost")
                if not is_overdue or not _has_timely_grant(call):
                    return {"error": LATE_GRANT}
        return None

    def _decode_result(self, done: Json) -> Any:
        try:
            return json.loads(done.get("result", "null"))
        except (ValueError, RecursionError) as error:
            message = f"{self._names[0]!r} has already run, but Python cannot decode its stored result: {error}"
            raise ConflictError(message, code="unencodable") from error

    def _make_leases(self) -> None:
        for call in self.calls:
            name = call.granted["name"]
            if not self._names:
                self._report_wait(name)
            reporter = self._reporters.get(self._names[len(self.leases)] if self._names else name)
            lease = HeldLease(self._session, self._request, call, reporter, self._task)
            self.leases.append(lease)
            lease.begin()

    def _may_repeat_after(self, failure: Failure) -> bool:
        """Whether to ask again. A `once` or a job never does, because it may have left a record in the store."""
        if self._request["op"] != "lock" or self._wait_left() <= 0:
            return False
        if failure.get("helper") == "silent":
            return self.campaigns
        return failure.get("helper") == "died" or failure is LATE_GRANT

    def _to_error(self, failure: Failure) -> Exception:
        error = to_error(failure)
        if not self._request.get("reentrant") or not self._own:
            return error
        # The helper has refused to let the caller reenter its lock, because of the mode or of the hold times.
        if failure["kind"] == "invalid":
            return ValueError(str(error))
        if failure["kind"] != "self_deadlock":
            return error
        return SelfDeadlockError(
            f"{error} in another mode, which cannot be upgraded: release it, acquire it in the new mode, and read "
            "again what it protects"
        )


def _may_block_loop(name: str) -> bool:
    """Whether the caller may block its running event loop in order to wait for the named lock."""
    task = current_task()
    if not task or not in_top_level_code(task):
        return False
    # A rival on the same loop could never release the lock.
    rivals = (call.observer.task_on(name) for call in all_calls())
    return not any(rival and rival.get_loop() is task.get_loop() for rival in rivals)


def _has_timely_grant(call: Call) -> bool:
    return bool(call.granted) and call.deadline - now() >= MIN_TTL_LEFT * call.granted["ttl_ms"] / 1000
