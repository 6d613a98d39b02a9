"""A finish that keeps failing. The tests move the clock forward instead of waiting."""

import asyncio
import pickle
import sys
import time

import pytest
from conftest import in_event_loop, wait_until
from test_overload import FINISH, Daemon, work

import holdfast
from holdfast._hold import _renew
from holdfast._io import ASYNCIO, now


class FailingFinish(Daemon):
    """Fails every finish with the given status, after the given seconds. Renewals succeed."""

    def __init__(self, monkeypatch, status=503, latency=0):
        super().__init__(self._intercept)
        self.requests = 0
        self.elapsed = 0  # simulated seconds
        self._status = status
        self._latency = latency
        name = "clock_gettime" if sys.platform in ("linux", "darwin") else "monotonic"
        clock = getattr(time, name)
        monkeypatch.setattr(time, name, lambda *args: clock(*args) + self.elapsed)
        monkeypatch.setattr(ASYNCIO, "sleep", self._skip)

    async def _skip(self, seconds):
        self.elapsed += max(seconds, 0)
        session = self.client._session
        await _renew(session, list(session.active))  # its timer's thread would not keep up
        await asyncio.sleep(0)

    async def _intercept(self, path, fields):
        if path == FINISH and self._status:
            self.requests += 1
            await self._skip(self._latency)
            return self._status

    async def run(self, **options):
        """Return the error of a run, and the seconds that it took."""
        start = now()
        with pytest.raises(holdfast.NotRecordedError) as raised:
            await self.client.once("key", work, **options)
        seconds = now() - start

        # The retries in the background must end before the clock goes back, or their thread would outlive the test.
        self._status = None
        wait_until(lambda: not self.client._session._runs)
        return raised.value, seconds


@pytest.mark.parametrize(("status", "ttl", "limit"), [(503, None, 300), (429, None, 300), (404, 600, 600)])
@in_event_loop
async def test_time_limit(monkeypatch, caplog, status, ttl, limit):
    daemon = FailingFinish(monkeypatch, status)
    error, seconds = await daemon.run(ttl=ttl)
    assert limit <= seconds < limit + 10
    assert 0.9 * limit < daemon.requests < 1.1 * limit
    assert len([message for message in caplog.messages if "once/key" in message]) == 1
    assert not isinstance(error, holdfast.UnavailableError)
    assert error.__cause__.status == status
    assert pickle.loads(pickle.dumps(error)).result == "paid"


@in_event_loop
async def test_time_in_a_queue_counts_toward_the_delay(monkeypatch):
    daemon = FailingFinish(monkeypatch, 429, latency=2)
    await daemon.run()
    assert daemon.elapsed == 2 * daemon.requests


@in_event_loop
async def test_close_ends_the_retries_despite_a_long_ttl(monkeypatch):
    daemon = FailingFinish(monkeypatch)
    run = asyncio.create_task(daemon.run(ttl=3600))
    while not daemon.requests:
        await asyncio.sleep(0)
    await daemon.client.close()
    _, seconds = await run
    assert seconds < 40
