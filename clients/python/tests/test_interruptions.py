"""An exception at any moment leaves no lock held, tears no line, and ends no other caller's lease."""

import gc
import itertools
import sys

import pytest
from conftest import TIMEOUT, await_idle, require_modules
from test_helper import GEVENT, run

from holdfast.testing import FakeClient


def with_statement(locks):
    with locks.lock("a", ttl=3600):
        pass


CALLS = {
    "with": with_statement,
    "decorator": lambda locks: locks.lock("a", ttl=3600)(lambda: None)(),
    "set": lambda locks: locks.lock(["a", "b"], ttl=3600)(lambda: None)(),
    "once": lambda locks: locks.once("a", lambda lease: 7, ttl=3600),
    "job": lambda locks: locks.run_job("a", lambda lease: None, once_per="month", ttl=3600),
}


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("kind", CALLS)
def test_interruption_at_any_call_leaves_no_lock(kind):
    """Python runs signal handlers, such as that of Celery's soft time limit, at the start of a function."""
    bystander = FakeClient().acquire("a")
    for index in itertools.count():
        calls = itertools.count()

        def trace(frame, *_, calls=calls, index=index):
            if frame.f_globals["__name__"].startswith("holdfast._") and next(calls) == index:
                raise KeyboardInterrupt

        locks = FakeClient(on_event=lambda event: None)
        gc.disable()  # otherwise the finalizer of an earlier round's coroutine could receive the interruption
        sys.settrace(trace)
        try:
            CALLS[kind](locks)
            if next(calls) <= index:
                break
        except KeyboardInterrupt:
            pass
        finally:
            sys.settrace(None)
            gc.enable()
        with locks.lock(["a", "b", "once/a"], wait=TIMEOUT):
            pass
        await_idle(locks)
    assert index > 50
    bystander.release()


STORM = """
import random, warnings
from holdfast.testing import FakeClient
sys.unraisablehook = lambda _: None  # a finalizer may receive the exception
warnings.simplefilter("ignore", RuntimeWarning)  # a coroutine was never awaited
locks = FakeClient()
bystander = locks.acquire("bystander")
helpers = children()

def with_statement(number):
    with locks.lock("a", ttl=3600, wait=60):
        pass

def large_result(number):  # its line does not fit into the pipe
    locks.once(str(number), lambda lease: "x" * 100_000, ttl=3600, retention=1)

calls = [with_statement, large_result, locks.lock(["a", "b"], ttl=3600, wait=60)(lambda number: None)]
"""

STORM_END = """
assert 0 < interruptions
wait_until(lambda: len(locks._session._open_calls()) == 1)
locks.acquire_all(["a", "b"], wait=0).release()
bystander.release()
assert children() == helpers
"""


def test_storm_of_signals(stored):
    code = """
class Interrupt(Exception):
    pass
def interrupt(_, frame):
    if frame.f_globals is not globals():
        raise random.choice([KeyboardInterrupt, Interrupt])
signal.signal(signal.SIGALRM, interrupt)
interruptions = 0
for number in range(1000):
    try:
        signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-6, 1e-3))
        random.choice(calls)(number)
    except (KeyboardInterrupt, Interrupt, holdfast.ConflictError):  # the last if it has hit the encoder
        interruptions += 1
    signal.setitimer(signal.ITIMER_REAL, 0)
"""
    run(stored, STORM + code + STORM_END)


def test_storm_of_gevent_timeouts_and_kills(stored):
    require_modules("gevent")
    code = """
interruptions = 0
for number in range(0, 1000, 4):
    def limited(number):
        with gevent.Timeout(random.uniform(0, 2e-3), False):
            random.choice(calls)(number)
    greenlets = [gevent.spawn(limited, number + offset) for offset in range(4)]
    gevent.sleep(random.uniform(0, 1e-3))
    interruptions += not greenlets[0].dead
    greenlets[0].kill()
    gevent.joinall(greenlets, raise_error=True)
"""
    run(stored, STORM + code + STORM_END, GEVENT)
