"""The clock and the background thread.

All requests run on one private event loop. The blocking and asyncio clients therefore share an implementation, and
neither a blocked application loop nor a cancellation can interrupt a renewal or a release.
"""

import asyncio
import os
import selectors
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from functools import cached_property
from typing import Any, TypeVar

import aiohttp

T = TypeVar("T")


def now() -> float:
    """Return seconds on a monotonic clock. Unlike time.monotonic, it counts system suspend on Linux and macOS."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC_RAW)
    else:
        return time.monotonic()


class _LookupExecutor(ThreadPoolExecutor):
    """Runs DNS lookups. The standard executor rejects work once the main thread returns, even if others hold locks."""

    def submit(self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()

        def run() -> None:
            try:
                future.set_result(function(*args, **kwargs))
            except Exception as error:
                future.set_exception(error)

        threading.Thread(target=run, name="holdfast-dns", daemon=True).start()
        return future


class _Runtime:
    def __init__(self) -> None:
        if sys.platform == "linux":
            # An epoll descriptor would be shared with forked children, which could unregister the parent's sockets.
            self.loop = asyncio.SelectorEventLoop(selectors.PollSelector())
        else:
            self.loop = asyncio.new_event_loop()
        self.loop.set_default_executor(_LookupExecutor())
        threading.Thread(target=self._run, name="holdfast", daemon=True).start()

    def _run(self) -> None:
        # This frame keeps the session from being finalized, with warnings, at exit or in a forked child.
        self.loop.run_forever()

    @cached_property
    def session(self) -> aiohttp.ClientSession:
        # With a connection limit, waiters could starve the renewal or release that they are waiting for.
        return aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0),
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=aiohttp.ClientTimeout(),
        )


_runtime: _Runtime | None = None
_mutex = threading.Lock()


def _current() -> _Runtime:
    global _runtime
    if _runtime is None:
        with _mutex:
            _runtime = _runtime or _Runtime()
    return _runtime


def _reset() -> None:
    global _runtime, _mutex
    _runtime, _mutex = None, threading.Lock()


if sys.platform != "win32":
    os.register_at_fork(after_in_child=_reset)


def submit(coroutine: Coroutine[Any, Any, T]) -> Future[T]:
    """Run a coroutine on the background thread. Coroutines start in the order in which they are submitted."""
    return asyncio.run_coroutine_threadsafe(coroutine, _current().loop)


def session() -> aiohttp.ClientSession:
    """Return the process's connection pool. Only the background thread may call this."""
    return _current().session
