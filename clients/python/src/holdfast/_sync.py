import functools
import inspect
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, ParamSpec, TypeVar, Unpack

from ._base import BaseClient, BaseLease, as_current, cleanup_timeout, reject_deferred, reject_generator
from ._hold import Hold
from ._options import LockOptions, OnceOptions, Request, lock_request, once_request
from ._runtime import submit
from ._transport import Transport

P = ParamSpec("P")
T = TypeVar("T")


class Lease(BaseLease):
    """A held lock, which is renewed in the background until it is released or lost."""

    def release(self) -> None:
        """Release the lock. Further calls do nothing.

        Raises LostError if the lease had been lost, and UnavailableError if the lock is left to expire.
        """
        with _abort_on_error(self._hold):
            submit(self._hold.release()).result()

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Block until the lease is lost or released, or for timeout seconds. Return whether it has ended."""
        if self.valid:
            with suppress(TimeoutError):
                self._hold.ended.result(timeout)
        return not self.valid


class Lock:
    """The result of Client.lock: a context manager for one `with` statement, or a decorator."""

    def __init__(self, transport: Transport, request: Request) -> None:
        self._transport = transport
        self._request = request
        self._entered = threading.Lock()
        self._block = self._holding()

    def __enter__(self) -> Lease:
        if not self._entered.acquire(blocking=False):
            raise RuntimeError(f"cannot reuse lock({self._request.name!r}): call lock() in each with statement")
        return self._block.__enter__()

    def __exit__(self, *exc_info: Any) -> None:
        self._block.__exit__(*exc_info)

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        _require_blocking(function)

        @functools.wraps(function)
        def wrapper(*args: P.args, **kwargs: P.kwargs) -> T:
            with self._holding() as lease, as_current(lease):
                return reject_deferred(function(*args, **kwargs))

        return wrapper

    @contextmanager
    def _holding(self) -> Iterator[Lease]:
        with _abort_on_error(Hold(self._transport, self._request)) as hold:
            submit(hold.acquire()).result()
            yield Lease(hold)
            submit(hold.release_or_expire()).result()


class Client(BaseClient):
    """A blocking client. It is safe to share between threads and to use after a fork."""

    def lock(self, name: str, **options: Unpack[LockOptions]) -> Lock:
        """Return a context manager or decorator that holds the named lock.

        Entering blocks and raises like `acquire`. If the lease is lost, the block is not interrupted, but leaving it
        raises LostError. A decorated function acquires the lock on every call; see `current_lease`.
        """
        return Lock(self._transport, lock_request(name, options))

    def acquire(self, name: str, **options: Unpack[LockOptions]) -> Lease:
        """Block until the named lock is acquired, and return a lease that the caller must release.

        Raises HeldError or UnavailableError when `wait` elapses, and HoldfastError if the request is rejected.
        """
        with _abort_on_error(Hold(self._transport, lock_request(name, options))) as hold:
            submit(hold.acquire()).result()
            return Lease(hold)

    def once(self, key: str, function: Callable[[Lease], object], **options: Unpack[OnceOptions]) -> Any:
        """Call function under a lock unless key has a stored result. Return the result as decoded from JSON.

        While another caller is running the key, this blocks and raises like `acquire`. It raises ConflictError if the
        key can be neither run nor replayed, and LostError or UnavailableError if the result could not be stored.
        """
        _require_blocking(function)
        with _abort_on_error(Hold(self._transport, once_request(key, options))) as hold:
            response = submit(hold.acquire()).result()
            if not hold.grant.id:
                return response.get("result")
            return submit(hold.finish(reject_deferred(function(Lease(hold))))).result()

    def forget(self, key: str, *, prefix: str = "") -> None:
        """Erase the record of an idempotency key, if any, so that it can run again. May raise UnavailableError."""
        submit(self._transport.call("/v1/once/forget", {"key": key, "prefix": prefix})).result()


@contextmanager
def _abort_on_error(hold: Hold) -> Iterator[Hold]:
    try:
        yield hold
    except BaseException as error:
        with suppress(TimeoutError):
            submit(hold.abort(error)).result(cleanup_timeout(error))
        raise


def _require_blocking(function: object) -> None:
    reject_generator(function)
    if inspect.iscoroutinefunction(function):
        raise TypeError(f"{function!r} is a coroutine function: use AsyncClient")
