"""What a long-running application is done with must not stay in memory."""

import asyncio
import gc
import itertools
import weakref
from contextlib import ExitStack

import pytest
from conftest import in_event_loop, wait_until

import holdfast
from holdfast.testing import AsyncFakeClient, FakeClient

ROUNDS = 50
FEW = 5

hooks = pytest.mark.parametrize("hook", [None, lambda event: None], ids=["plain", "on_event"])


@pytest.fixture(autouse=True)
def new_caller():
    """Ended leases are pruned in batches, whose size depends on how many the caller has had in earlier tests."""
    with holdfast.without_leases():
        yield


def survivors(references):
    gc.collect()
    return sum(reference() is not None for reference in references)


@hooks
@pytest.mark.parametrize("overlap", [False, True])
@pytest.mark.parametrize("take", ["acquire", "enter"])
def test_lease_does_not_keep_its_predecessors(take, overlap, hook):
    locks = FakeClient(on_event=hook)
    references = []
    previous = ExitStack()
    for number in range(ROUNDS):
        if not overlap:
            previous.close()
        current = ExitStack()
        if take == "acquire":
            lease = locks.acquire(str(number))
            current.callback(lease.release)
        else:
            lease = current.enter_context(locks.lock(str(number)))
        references.append(weakref.ref(lease._held[0]))
        previous.close()
        previous = current
    with previous:
        assert survivors(references) <= FEW + (10 if take == "acquire" else 0)  # one batch


@hooks
@in_event_loop
async def test_lease_does_not_keep_those_of_the_tasks_that_started_its_own(hook):
    locks = AsyncFakeClient(on_event=hook)
    references = []
    numbers = itertools.count()
    tasks = set()
    result = asyncio.Future()

    async def work(acquired, predecessor_released=None):
        released = asyncio.Event()
        async with locks.lock(str(next(numbers))) as lease:
            acquired.set()
            if predecessor_released:  # otherwise releases could lag, and any number of leases would be in use
                await predecessor_released.wait()
            references.append(weakref.ref(lease._held[0]))
            if len(references) == ROUNDS:
                result.set_result(survivors(references))
                return
            successor_acquired = asyncio.Event()
            task = asyncio.create_task(work(successor_acquired, released))
            tasks.add(task)
            task.add_done_callback(tasks.discard)
            await successor_acquired.wait()
        released.set()

    await work(asyncio.Event())
    assert await result <= FEW
    await asyncio.gather(*tasks)


def test_clients_that_are_never_closed_are_collected(stored):
    references = []

    def use_blocking():
        locks = holdfast.Client(stored.url)
        references.append(weakref.ref(locks._session))
        with locks.lock(stored.name):
            pass

    async def use_async():
        locks = holdfast.AsyncClient(stored.url)
        references.append(weakref.ref(locks._session))
        async with locks.lock(stored.name):
            pass

    for _ in range(10):
        use_blocking()
        asyncio.run(use_async())
    wait_until(lambda: survivors(references) <= 1)  # the context still has the latest block
