import asyncio
import functools
import itertools
import types
from contextlib import suppress

import pytest

import holdfast


def in_event_loop(test):
    return functools.wraps(test)(lambda **fixtures: asyncio.run(asyncio.wait_for(test(**fixtures), 60)))


@types.coroutine
def cancel_at(awaits, coroutine):
    """Run coroutine, and cancel it at each suspension whose index is in awaits."""
    with suppress(StopIteration):
        future = coroutine.send(None)
        for index in itertools.count():
            if index in awaits:
                asyncio.current_task().cancel()
            try:
                yield future
            except asyncio.CancelledError as error:
                future = coroutine.throw(error)
            else:
                future = coroutine.send(None)


@pytest.mark.parametrize("repeats", [1, 100])
@in_event_loop
async def test_cancellation_at_every_await(async_locks, stored, repeats):
    @async_locks.lock(stored.name, ttl=10)
    async def work():
        await asyncio.sleep(0)

    async def canceled_work(first):
        await cancel_at(range(first, first + repeats), work())

    for first in itertools.count():
        with suppress(asyncio.CancelledError):
            await asyncio.create_task(canceled_work(first))
            break
        stored.wait_for(holders=0)
    assert first >= 3  # the acquire, the work and the release


@in_event_loop
async def test_canceled_grant_does_not_start_the_minimum_hold_time(async_locks, stored):
    task = asyncio.create_task(async_locks.acquire(stored.name, hold_at_least=3600))
    await asyncio.sleep(0)
    stored.wait_for(holders=1)  # blocks the loop, so the task cannot receive its lease
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    stored.wait_for(holders=0)


@in_event_loop
async def test_result_is_stored_despite_cancellation(async_locks, stored):
    async def work(_):
        asyncio.current_task().cancel()
        return 7

    with pytest.raises(asyncio.CancelledError):
        await asyncio.create_task(async_locks.once(stored.key, work))
    assert await async_locks.once(stored.key, lambda _: pytest.fail("ran twice")) == 7


@in_event_loop
async def test_loss_cancels_only_the_block(async_locks, stored):
    async with async_locks.lock(stored.name + "/outer"):
        with pytest.raises(holdfast.LostError):
            async with async_locks.lock(stored.name, ttl=5):
                stored.force_release()
                await asyncio.Future()
        assert not asyncio.current_task().cancelling()


@in_event_loop
async def test_early_release_and_timeouts_are_not_losses(async_locks, stored):
    with pytest.raises(TimeoutError):
        async with async_locks.lock(stored.name) as lease:
            await lease.release()
            await asyncio.wait_for(asyncio.Future(), 0.05)


@in_event_loop
async def test_waiters_do_not_exhaust_connections(async_locks, stored):
    tokens = []

    @async_locks.lock(stored.name)
    async def work():
        await asyncio.sleep(0)
        tokens.append(holdfast.current_lease().token)

    async with async_locks.lock(stored.name):
        waiters = asyncio.gather(*(work() for _ in range(150)))
        await asyncio.to_thread(stored.wait_for, holders=1, waiters=150)
    await waiters
    assert tokens == sorted(set(tokens))
