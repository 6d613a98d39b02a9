"""The life cycle of one acquisition. clients/README.md specifies the behavior."""

import asyncio
import json
import logging
import math
import os
import uuid
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, NamedTuple, Self

from ._errors import ConflictError, HeldError, HoldfastError, LostError, NoEffectError, UnavailableError
from ._options import Request, default_label, millis
from ._runtime import now
from ._transport import Json, Transport, back_off, encode, may_have_taken_effect

logger = logging.getLogger("holdfast")

# These durations are in seconds.
MAX_POLL = 5.0  # the longest wait in one request, so that a hung daemon is noticed before the queue entry expires
CLEANUP_TIMEOUT = 1.0  # for requests whose outcome does not affect the caller
CLEANUP_RETRY_DELAYS = (1, 2, 4, 8, 16, 32)
MAX_SLEEP = 1.0  # timers stop during system suspend, so the clock is read at least this often
MIN_RENEWAL_TIMEOUT = 0.1

MAX_RESULT_BYTES = 8 << 20

_cleanups: set[asyncio.Task[None]] = set()  # the event loop keeps only weak references to its tasks


class Grant(NamedTuple):
    """A confirmation of a lease. The deadline is a reading of now()."""

    id: str = ""
    token: int = 0
    ttl: float = 0
    deadline: float = 0

    @classmethod
    def parse(cls, lease: Json, sent: float) -> Self:
        try:
            ttl = lease["ttl_ms"] / 1000
            return cls(lease["id"], int(lease["token"]), ttl, min(sent + lease["waited_ms"] / 1000, now()) + ttl)
        except (KeyError, TypeError, ValueError):
            raise HoldfastError("the response contains no lease; check that the URL points to holdfastd") from None


class Hold:
    """Acquires, renews and releases a lock. Its coroutines must run on the background thread.

    The caller creates a Hold before any request is sent. Wherever it is then interrupted, `abort` can clean up.
    """

    def __init__(self, transport: Transport, request: Request) -> None:
        self.request = request
        self.grant = Grant()
        self.delivered = False  # set by the caller when the protected work begins
        self.ended: Future[None] = Future()  # resolves when the lease is lost or released
        self._transport = transport
        self._request_id = str(uuid.uuid4())
        self._pid = os.getpid()
        self._attempts = 0
        self._unanswered = False  # a request got no response, and so may still reach a daemon
        self._granted_at = 0.0
        self._loss: str | None = None
        self._renewal_error: HoldfastError | None = None
        self._task: asyncio.Task[Any] | None = None  # the wait, and later the renewal loop
        self._busy = asyncio.Lock()  # makes abort wait for a cleanup or release in progress
        self._stopped = False

    @property
    def inherited(self) -> bool:
        """Whether this process is a forked child of the holder."""
        return os.getpid() != self._pid

    @property
    def lost(self) -> bool:
        """Whether the lease has ended other than by its release."""
        return self._loss is not None

    def error(self) -> LostError | None:
        """Return why the lease is no longer valid, if so. Any thread may call this."""
        if self.inherited:
            return LostError(f"lock {self.request.name!r} belongs to the parent process")
        if not self._loss and not self._stopped and now() >= self.grant.deadline:
            self._loss = f"not renewed in time ({self._renewal_error or 'the process may have been paused'})"
        if self._loss:
            return LostError(f"lock {self.request.name!r} was lost: {self._loss}")
        return LostError(f"lock {self.request.name!r} was released") if self._stopped else None

    async def acquire(self) -> Json:
        """Wait for the lock and start renewing it, unless the returned response has a run's stored result."""
        async with self._busy:
            self._task = asyncio.create_task(self._wait())
            try:
                response: Json = await self._task
            except asyncio.CancelledError:
                await self._leave_queue()
                raise
            except HoldfastError as error:
                if self.request.wait or self._attempts > 1 or not isinstance(error, HeldError):
                    await self._leave_queue()
                raise
            if self.grant.id:
                self._task = asyncio.create_task(self._keep_alive())
            elif self._attempts > 1:
                await self._leave_queue()
            return response

    async def _wait(self) -> Json:
        end, warned = now() + self.request.wait, False
        while True:
            try:
                return await self._transport.failover(lambda url: self._try_acquire(url, end))
            except HeldError:
                if now() >= end:
                    raise
            except UnavailableError as error:
                # No host can run a scheduled job during a pause, so giving up would skip the run.
                postponed = error.paused and self.request.wait == 0 and self.request.hold_at_least > 0
                if now() >= end and not postponed:
                    raise
                if not warned:
                    logger.warning("lock %r is unavailable, retrying: %s", self.request.name, error)
                    warned = True
                await back_off(math.inf if postponed else end)

    async def _try_acquire(self, url: str, end: float) -> Json:
        self._attempts += 1
        sent, ttl = now(), self.request.fields.get("ttl_ms", math.inf) / 1000
        # A free lock costs the daemon less if the request does not wait.
        wait = 0 if self._attempts == 1 else max(0, min(end - sent, MAX_POLL, ttl / 3))
        body = {"label": default_label(), "request_id": self._request_id, "wait_ms": millis(wait)} | self.request.fields
        body["unanswered"] = self._unanswered
        try:
            response = await self._transport.post(url + self.request.path, body, wait + self._transport.timeout)
        except asyncio.CancelledError:
            self._unanswered = True
            raise
        except UnavailableError as error:
            self._unanswered |= may_have_taken_effect(error)
            raise
        if self.request.is_run and response.get("state") == "done":
            return response
        grant = Grant.parse(response.get("lease", response), sent)
        if grant.deadline - now() <= grant.ttl / 3:
            raise UnavailableError(f"the grant from {url} arrived too late to be renewed; use a longer TTL")
        self.grant, self._granted_at = grant, now()
        return response

    async def _leave_queue(self) -> None:
        """Release by request ID. If no daemon is available, retry in the background."""
        done = await self._release_request()
        # Unless a request went unanswered, all that can be left is a queue entry, which soon expires.
        if not done and self._unanswered:
            cleanup = asyncio.create_task(self._retry_release_request())
            _cleanups.add(cleanup)
            cleanup.add_done_callback(_cleanups.discard)

    async def _retry_release_request(self) -> None:
        for delay in CLEANUP_RETRY_DELAYS:
            await asyncio.sleep(delay)
            done = await self._release_request()
            if done:
                return

    async def _release_request(self) -> bool:
        """Release by request ID once, and return whether a daemon has dealt with that."""
        body = {"name": self.request.name, "limit": self.request.fields.get("limit", 1), "request_id": self._request_id}
        try:
            await self._transport.call("/v1/release", body | {"unanswered": self._unanswered}, CLEANUP_TIMEOUT)
        except HoldfastError as error:
            return not isinstance(error, UnavailableError)
        return True

    async def _keep_alive(self) -> None:
        while not self.error():
            remaining = self.grant.deadline - now()
            if (idle := remaining - self.grant.ttl * 2 / 3) > 0:
                await asyncio.sleep(min(idle, MAX_SLEEP))
                continue
            try:
                async with asyncio.timeout(remaining):
                    await self._transport.failover(self._try_renew)
            except UnavailableError:
                await back_off(self.grant.deadline)
            except TimeoutError:
                pass
        logger.warning("%s", self.error())
        self.ended.set_result(None)

    async def _try_renew(self, url: str) -> None:
        sent = now()
        timeout = min(self._transport.timeout, max((self.grant.deadline - sent) / 2, MIN_RENEWAL_TIMEOUT))
        try:
            grant = Grant.parse(await self._transport.post(url + "/v1/renew", {"id": self.grant.id}, timeout), sent)
        except LostError:
            self._loss = "it expired or was forcibly released"
        except HoldfastError as error:  # whatever the cause, another daemon may succeed
            self._renewal_error = error
            raise UnavailableError(str(error)) from error
        else:
            if not self.error():
                self.grant, self._renewal_error = grant, None

    def _stop(self) -> LostError | None:
        """End the lease locally, and return its loss if it was already invalid."""
        loss = self.error()
        self._stopped = True
        if self._task:
            self._task.cancel()
        if not self.ended.done():
            self.ended.set_result(None)
        return loss

    async def release(self) -> None:
        if self.inherited:
            return
        async with self._busy:
            if not self._stopped:
                await self._release(self._stop())

    async def _release(self, loss: LostError | None) -> None:
        maybe_released = False

        async def attempt(url: str) -> None:
            nonlocal maybe_released
            delay = self._granted_at + self.request.hold_at_least - now() if self.delivered else 0
            timeout = CLEANUP_TIMEOUT if loss else self._transport.timeout
            try:
                await self._transport.post(
                    url + "/v1/release", {"id": self.grant.id, "delay_ms": millis(delay)}, timeout
                )
            except UnavailableError as error:
                maybe_released |= may_have_taken_effect(error)
                raise
            except LostError as error:
                if not maybe_released:
                    raise LostError(f"lock {self.request.name!r} was lost before its release", error.status) from None

        if loss:
            with suppress(HoldfastError):  # the store may still have the hold
                await self._transport.failover(attempt)
            raise loss
        await self._transport.failover(attempt)

    async def release_or_expire(self) -> None:
        """Release the lock after work that succeeded, which an outage must not turn into a failure."""
        try:
            await self.release()
        except UnavailableError as error:
            logger.warning("lock %r could not be released and is left to expire: %s", self.request.name, error)

    async def abort(self, cause: BaseException) -> None:
        """Cancel the wait or release the lock, whichever applies, because the caller is about to raise cause."""
        if self.inherited:
            return
        if self._task:
            self._task.cancel()
        async with self._busy:
            if self._stopped or not self.grant.id:
                return
            loss = self._stop()
            with suppress(HoldfastError):
                if self.request.is_run and (not self.delivered or isinstance(cause, NoEffectError)):
                    await self._record({"no_effect": True})
                else:
                    await self._release(loss)

    async def finish(self, result: object) -> Any:
        """Store a run's result, which releases its lock. Return the result as later callers will see it."""
        if self.inherited:
            return result
        async with self._busy:
            self._stop()
            try:
                encoded = encode(result)
                if len(encoded) > MAX_RESULT_BYTES:
                    raise ValueError(f"{len(encoded)} bytes exceed the limit of {MAX_RESULT_BYTES}")
                result = json.loads(encoded)
                await self._record({"result": result})
            except (TypeError, ValueError, RecursionError, HoldfastError) as error:
                if isinstance(error, HoldfastError) and error.status not in (400, 413, 422):
                    raise
                await self._record({"unencodable": True})
                message = f"{self.request.name!r} ran, but its result cannot be stored: {error}"
                raise ConflictError(message, code="unencodable") from error
            return result

    async def _record(self, outcome: Json) -> None:
        while True:
            try:
                await self._transport.call("/v1/once/finish", {"id": self.grant.id} | outcome)
                return
            except UnavailableError:
                if now() >= self.grant.deadline:
                    raise
                await back_off(self.grant.deadline)
