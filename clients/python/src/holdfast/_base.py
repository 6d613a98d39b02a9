"""What the blocking and asyncio interfaces have in common."""

import inspect
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from ssl import SSLContext
from typing import TypeVar

from ._hold import CLEANUP_TIMEOUT, Hold
from ._options import Duration, seconds
from ._transport import Transport

T = TypeVar("T")


class BaseClient:
    def __init__(
        self,
        urls: str | Sequence[str] = "http://127.0.0.1:4653",
        *,
        access_token: str | None = None,
        ssl: SSLContext | None = None,
        timeout: Duration = 5,
    ) -> None:
        """Create a client. It connects on first use and does not need to be closed.

        Args:
            urls: One or more daemons on the same store, in order of preference.
            access_token: The secret to send with every request.
            ssl: The context for https URLs. The default trusts the system's certificate authorities.
            timeout: The seconds allowed for one request to one daemon, in addition to any wait.
        """
        urls = [urls] if isinstance(urls, str) else urls
        self._transport = Transport(urls, access_token, ssl, seconds("timeout", timeout))


class BaseLease:
    """The nonblocking part of Lease and AsyncLease. It is safe to use from any thread."""

    def __init__(self, hold: Hold) -> None:
        self._hold = hold
        self.check()  # the caller's thread or event loop may have been blocked since the grant
        hold.delivered = True

    def __repr__(self) -> str:
        return f"<{type(self).__name__} name={self.name!r} token={self.token} valid={self.valid}>"

    @property
    def name(self) -> str:
        """The lock name."""
        return self._hold.request.name

    @property
    def token(self) -> int:
        """The fencing token, which increases with every grant. It is 0 if the store has no fencing."""
        return self._hold.grant.token

    @property
    def valid(self) -> bool:
        """Whether the lease is neither lost nor released. This reads the clock and sends no request."""
        return self._hold.error() is None

    def check(self) -> None:
        """Raise LostError unless the lease is valid. Call this before each side effect."""
        if error := self._hold.error():
            raise error


_current_lease: ContextVar[BaseLease] = ContextVar("holdfast.current_lease")


def current_lease() -> BaseLease:
    """Return the lease of the innermost running function that is decorated with a lock, or raise LookupError."""
    if lease := _current_lease.get(None):
        return lease
    raise LookupError("no current lease: call current_lease() from a function that is decorated with a lock")


@contextmanager
def as_current(lease: BaseLease) -> Iterator[None]:
    previous = _current_lease.set(lease)
    try:
        yield
    finally:
        _current_lease.reset(previous)


def cleanup_timeout(cause: BaseException) -> float | None:
    """Return how long to wait for Hold.abort. After a cancellation or Ctrl-C, it may finish in the background."""
    return None if isinstance(cause, Exception) else CLEANUP_TIMEOUT


def reject_generator(function: object) -> None:
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{function!r} is a generator and would run after the release: lock the loop that consumes it")


def reject_deferred(result: T) -> T:
    """Catch a coroutine or generator function that was hidden by a lambda or another decorator."""
    if inspect.iscoroutine(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(f"{result!r} would run after the release: await or consume it while the lock is held")
    return result
