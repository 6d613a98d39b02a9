import asyncio
import functools
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any, ParamSpec, Self, TypeVar, Unpack

from ._base import BaseClient, BaseLease, as_current, cleanup_timeout, reject_deferred, reject_generator
from ._hold import Hold
from ._options import LockOptions, OnceOptions, Request, lock_request, once_request
from ._runtime import submit
from ._transport import Transport

P = ParamSpec("P")
T = TypeVar("T")


class AsyncLease(BaseLease):
    """A held lock, which is renewed in the background until it is released or lost."""

    def __init__(self, hold: Hold) -> None:
        super().__init__(hold)
        self._ended = asyncio.wrap_future(hold.ended)

    async def release(self) -> None:
        """Release the lock, even if the calling task is canceled meanwhile. Further calls do nothing.

        Raises LostError if the lease had been lost, and UnavailableError if the lock is left to expire.
        """
        async with _abort_on_error(self._hold):
            await _run(self._hold.release())

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the lease is lost or released, or for timeout seconds. Return whether it has ended."""
        if self.valid:
            await asyncio.wait([self._ended], timeout=timeout)
        return not self.valid

    @asynccontextmanager
    async def _cancel_on_loss(self) -> AsyncIterator[Self]:
        """Cancel the enclosed block when the lease is lost, and raise LostError instead of CancelledError."""
        scope, active = asyncio.timeout(None), True

        def cancel(_: object) -> None:
            if active and self._hold.lost:
                scope.reschedule(0)

        try:
            async with scope:
                self._ended.add_done_callback(cancel)
                yield self
        except TimeoutError:
            if scope.expired() and (loss := self._hold.error()):
                raise loss from None
            raise
        finally:
            active = False


class AsyncLock:
    """The result of AsyncClient.lock: a context manager for one `async with` statement, or a decorator."""

    def __init__(self, transport: Transport, request: Request) -> None:
        self._transport = transport
        self._request = request
        self._entered = False
        self._block = self._holding()

    async def __aenter__(self) -> AsyncLease:
        if self._entered:
            raise RuntimeError(f"cannot reuse lock({self._request.name!r}): call lock() in each with statement")
        self._entered = True
        return await self._block.__aenter__()

    async def __aexit__(self, *exc_info: Any) -> None:
        await self._block.__aexit__(*exc_info)

    def __call__(self, function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
        reject_generator(function)
        if not inspect.iscoroutinefunction(inspect.unwrap(function, stop=inspect.iscoroutinefunction)):
            raise TypeError(f"{function!r} is not a coroutine function: use Client")

        @functools.wraps(function)
        async def wrapper(*args: P.args, **kwargs: P.kwargs) -> T:
            async with self._holding() as lease:
                with as_current(lease):
                    return reject_deferred(await function(*args, **kwargs))

        return wrapper

    @asynccontextmanager
    async def _holding(self) -> AsyncIterator[AsyncLease]:
        async with _abort_on_error(Hold(self._transport, self._request)) as hold:
            await _run(hold.acquire())
            async with AsyncLease(hold)._cancel_on_loss() as lease:
                yield lease
            await _run(hold.release_or_expire())


class AsyncClient(BaseClient):
    """An asyncio client. It is not tied to an event loop, and every method is safe to cancel."""

    def lock(self, name: str, **options: Unpack[LockOptions]) -> AsyncLock:
        """Return an asynchronous context manager or decorator that holds the named lock.

        Entering waits and raises like `acquire`. If the lease is lost, the block is canceled and LostError is raised.
        A decorated function acquires the lock on every call; see `current_lease`.
        """
        return AsyncLock(self._transport, lock_request(name, options))

    async def acquire(self, name: str, **options: Unpack[LockOptions]) -> AsyncLease:
        """Wait until the named lock is acquired, and return a lease that the caller must release.

        Raises HeldError or UnavailableError when `wait` elapses, and HoldfastError if the request is rejected.
        """
        async with _abort_on_error(Hold(self._transport, lock_request(name, options))) as hold:
            await _run(hold.acquire())
            return AsyncLease(hold)

    async def once(
        self, key: str, function: Callable[[AsyncLease], Awaitable[object]], **options: Unpack[OnceOptions]
    ) -> Any:
        """Await function under a lock unless key has a stored result. Return the result as decoded from JSON.

        This raises the same errors as Client.once. If the lease is lost, the function is canceled.
        """
        reject_generator(function)
        async with _abort_on_error(Hold(self._transport, once_request(key, options))) as hold:
            response = await _run(hold.acquire())
            if not hold.grant.id:
                return response.get("result")
            async with AsyncLease(hold)._cancel_on_loss() as lease:
                result: object = function(lease)
                if inspect.isawaitable(result):  # otherwise the work has already happened, and must be recorded
                    result = await result
            return await _run(hold.finish(reject_deferred(result)))

    async def forget(self, key: str, *, prefix: str = "") -> None:
        """Erase the record of an idempotency key, if any, so that it can run again. May raise UnavailableError."""
        await _run(self._transport.call("/v1/once/forget", {"key": key, "prefix": prefix}))


async def _run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on the background thread, where it continues if the caller is canceled."""
    future = asyncio.wrap_future(submit(coroutine))
    future.add_done_callback(lambda _: future.cancelled() or future.exception())  # an unread error is not a bug
    await asyncio.wait([future])
    return future.result()


@asynccontextmanager
async def _abort_on_error(hold: Hold) -> AsyncIterator[Hold]:
    try:
        yield hold
    except BaseException as error:
        cleanup = submit(hold.abort(error))
        if not isinstance(error, GeneratorExit):  # a coroutine that is being closed cannot await
            await asyncio.wait([asyncio.wrap_future(cleanup)], timeout=cleanup_timeout(error))
        raise
