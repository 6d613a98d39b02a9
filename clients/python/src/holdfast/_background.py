"""The client's threads, and the pipes that they use. Under gevent or eventlet, they are greenlets.

Threads exist only while there is work for them, so that an idle client is safe to fork.
"""

import _thread
import os
import select
import sys
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from ._io import Alarm, now

_serving: set[tuple[int, int]] = set()  # the process and thread IDs of the threads from start_thread


def start_thread(target: Callable[[], object]) -> None:
    """Call target, which must not call the application's code, on a new daemon thread. Raises RuntimeError."""

    def serve() -> None:
        identity = os.getpid(), _thread.get_ident()
        _serving.add(identity)
        try:
            target()
        finally:
            _serving.discard(identity)

    # Thread.start would block, and take mutexes that an exception from a signal handler can leave locked.
    _thread.start_new_thread(serve, ())


def can_wait() -> bool:
    """Whether the caller can get an answer. A finalizer may be running on a thread that would have to deliver it."""
    return not sys.is_finalizing() and (os.getpid(), _thread.get_ident()) not in _serving


def uses_greenlets() -> bool:
    return _thread.start_new_thread.__module__ != "_thread"


class Worker:
    """Calls `work` for as long as `has_work` is true, on one thread at a time."""

    def __init__(
        self,
        has_work: Callable[[], bool],
        work: Callable[[], None],
        start: Callable[[Callable[[], None]], None] = start_thread,
    ) -> None:
        self._has_work = has_work
        self._work = work
        self._start = start
        self._running = threading.Lock()  # only the worker takes it, so an interrupted caller cannot leave it locked

    @property
    def running(self) -> bool:
        return self._running.locked()

    @property
    def busy(self) -> bool:
        return self.running or self._has_work()

    def wake(self) -> None:
        """Call this after adding work. Raises RuntimeError if a thread is needed and cannot be started."""
        if not self._running.locked():
            self._start(self._run)

    def join(self, timeout: float, give_up: Callable[[], bool] = lambda: False) -> None:
        """Block until the thread has ended or `give_up` returns True, or for timeout seconds."""
        end = now() + timeout
        if not self.busy:
            return
        while self.busy and now() < end and not give_up():
            Alarm().sleep(0.001)  # a test may have mocked time.sleep
        Alarm().sleep(0.001)  # for the thread's last steps

    def _run(self) -> None:
        # The work is checked again after each release, because `wake` may have found this thread still running.
        while self._has_work() and self._running.acquire(blocking=False):
            try:
                self._work()
            finally:
                self._running.release()


class Notifier:
    """Calls the application's hooks and loggers when no caller is there to do so.

    They get a thread of their own, so that a slow one delays neither the heartbeat nor the news of a renewal.
    """

    def __init__(self) -> None:
        self._queue: deque[Callable[[], object]] = deque()
        self.worker = Worker(lambda: bool(self._queue), self._call_all, self._start)

    def submit(self, function: Callable[[], object]) -> None:
        self._queue.append(function)
        with suppress(RuntimeError):  # without a thread, the function waits for the next one
            self.worker.wake()

    def _start(self, target: Callable[[], None]) -> None:
        threading.Thread(target=target, name="holdfast", daemon=True).start()

    def _call_all(self) -> None:
        while self._queue:
            with suppress(BaseException):  # even sys.exit() must not drop the other notifications
                self._queue.popleft()()


_notifiers: dict[int, Notifier] = {}  # by process ID, because a fork must not repeat its parent's notifications


def notifier() -> Notifier:
    return _notifiers.setdefault(os.getpid(), Notifier())


class Pipe:
    """One end of a pipe. Unlike a file, it has no buffer or mutex that a fork could inherit in mid-use."""

    def __init__(self, descriptor: int = -1) -> None:
        self._descriptor = descriptor

    def adapt(self) -> None:
        """Keep the pipe from blocking other greenlets. gevent may have patched the process since the last call."""
        if uses_greenlets():
            os.set_blocking(self._descriptor, False)

    def read(self) -> bytes:
        """Block until there is data, and return it. The result is empty at the end."""
        while True:
            try:
                return os.read(self._descriptor, 1 << 16)
            except BlockingIOError:
                self._yield_until_ready(write=False)

    def write(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            try:
                rest = rest[os.write(self._descriptor, rest) :]
            except BlockingIOError:
                self._yield_until_ready(write=True)

    def close(self) -> None:
        """Close the pipe, if it is open. Any later use raises OSError, even if its number has been reused."""
        descriptor = self._descriptor
        self._descriptor = -1
        if descriptor >= 0:
            with suppress(OSError):  # a fork may have closed all of its descriptors
                os.close(descriptor)

    def _yield_until_ready(self, write: bool) -> None:
        if hasattr(select, "poll"):  # select fails on descriptors above 1023, but eventlet has nothing else
            poller = select.poll()
            poller.register(self._descriptor, select.POLLOUT if write else select.POLLIN)
            poller.poll()
        elif write:
            select.select([], [self._descriptor], [])
        else:
            select.select([self._descriptor], [], [])
