"""Threads for renewals and cleanups. They end when there is no work, so an idle client is safe to fork."""

import math
import os
import threading
import weakref
from collections import deque
from collections.abc import Callable, Coroutine
from logging import Logger, LoggerAdapter
from typing import Any

from ._io import BLOCKING, Mutex, Signal, now, run, start_thread

AnyLogger = Logger | LoggerAdapter[Any]
Job = Callable[[], Coroutine[Any, Any, None]]  # uses BLOCKING

MAX_SLEEP = 1.0  # seconds; timers stop during system suspend, so the clock is read at least this often


class Timers:
    """Calls functions, which must not block, at given readings of now().

    Most timers are canceled within milliseconds, and starting a thread for each would be a large part of a lock's cost.
    The thread therefore ends only when it next wakes and finds no timer, which takes at most MAX_SLEEP.
    """

    def __init__(self, mutex: Mutex, logger: AnyLogger) -> None:
        self._logger = logger
        self._mutex = mutex
        self._due: dict[Callable[[], None], float] = {}
        self._running = False
        self._thread: threading.Thread | None = None  # the latest
        self._wake = Signal()
        self._wake_at = math.inf
        self._pid = os.getpid()
        _all_timers.add(weakref.ref(self, _all_timers.discard))

    def set(self, function: Callable[[], None], when: float) -> None:
        """Schedule a call. If one to the same function is already scheduled, the earlier time applies."""
        with self._mutex:
            self._due[function] = min(when, self._due.get(function, math.inf))
            if when < self._wake_at:
                self._wake.set()
            if self._running:
                return
            self._running = True
        thread = None
        try:
            thread = start_thread(self._run)
            self._thread = thread
        finally:
            if not thread:
                self._running = False
        if not thread:
            self._logger.warning("cannot start a thread, so leases are not being renewed")

    def cancel(self, function: Callable[[], None]) -> None:
        with self._mutex:
            self._due.pop(function, None)

    def wake(self) -> None:
        """Make the thread look at the timers now, and so end if there are none."""
        self._wake.set()

    def end_idle_thread(self) -> None:
        """If there is no timer, block until the thread has ended. A later timer starts another."""
        thread = self._thread
        if not thread or self._pid != os.getpid() or thread.ident == threading.get_ident():
            return
        give_up_at = now() + MAX_SLEEP  # a signal handler may have interrupted the caller while it held the mutex
        while thread.is_alive() and not self._due and now() < give_up_at:
            self.wake()
            thread.join(0.01)  # briefly, because it goes on if another thread sets a timer meanwhile

    def _run(self) -> None:
        # The thread must refer to no canceled timer while it sleeps, or that would keep a dropped client's connections.
        while self._call_due():
            run(BLOCKING.wait([self._wake], self._wake_at - now()))

    def _call_due(self) -> bool:
        """Call the functions that are due, and schedule the next wake-up. Return False if the thread must end."""
        with self._mutex:
            if not self._due:
                self._running = False
                return False
            time = now()
            timers = self._due.copy()  # a finalizer that releases a lease can run during any allocation
            due = [function for function, when in timers.items() if when <= time]
            for function in due:
                self._due.pop(function, None)
            self._wake = Signal()
            self._wake_at = min(min(timers.values()), time + MAX_SLEEP)
        for function in due:
            try:
                function()
            except Exception:
                self._logger.exception("a timer failed")
        return True


class Workers:
    """Executes jobs in order on a limited number of threads."""

    def __init__(self, limit: int, mutex: Mutex, logger: AnyLogger) -> None:
        self._limit = limit
        self._logger = logger
        self._mutex = mutex
        self._jobs: deque[Job] = deque()
        self._threads = 0

    @property
    def busy(self) -> bool:
        return self._threads > 0

    def submit(self, job: Job) -> None:
        with self._mutex:
            self._jobs.append(job)
            if self._threads >= self._limit:
                return
            self._threads += 1
        started = start_thread(self._work)
        if not started:
            self._work()

    def _work(self) -> None:
        while True:
            with self._mutex:
                if not self._jobs:
                    self._threads -= 1
                    return
                job = self._jobs.popleft()
            try:
                run(job())
            except Exception:
                self._logger.exception("a background request failed")


_all_timers: set[weakref.ref[Timers]] = set()  # unlike a WeakSet, it can be copied while threads change it


def _end_idle_threads() -> None:
    """Python 3.12 and later warn of a fork while another thread runs, and gevent would resume it in the child."""
    for reference in _all_timers.copy():
        timers = reference()
        if timers:
            timers.end_idle_thread()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_end_idle_threads)
