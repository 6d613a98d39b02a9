"""The client's own queues, on an in-memory daemon that the tests can slow down."""

import asyncio
import gc
import json
import time

import pytest
from conftest import in_event_loop

import holdfast
from holdfast import _session, _transport
from holdfast._limiter import MAX_REQUESTS
from holdfast._response import Response
from holdfast.testing import AsyncFakeClient, FakeClient

FINISH = "/v1/once/finish"


class Daemon:
    """Passes each request of a fake client to `intercept`, which may delay it or return a status to fail it with."""

    def __init__(self, intercept, timeout=5):
        self.client = AsyncFakeClient()
        self.client._timeout = timeout
        serve = self.client._daemon.request

        async def request(budget, endpoint, path, body, *, urgent):
            status = await intercept(path, json.loads(body or "{}"))
            if status:
                return Response(status, "application/problem+json", b'{"detail":"from the test"}')
            return await serve(budget, endpoint, path, body, urgent=urgent)

        self.client._daemon.request = request


class Burst(Daemon):
    """Fills the client's queue with new work, which the daemon answers only when `permits` is released."""

    def __init__(self, timeout=5):
        super().__init__(self._intercept, timeout)
        self.permits = asyncio.Semaphore(0)

    async def _intercept(self, path, fields):
        if fields.get("name", "").startswith("burst/"):
            await self.permits.acquire()

    async def start(self):
        with holdfast.without_leases():
            self.calls = [asyncio.create_task(self.client.acquire(f"burst/{n}")) for n in range(3 * MAX_REQUESTS)]
        await asyncio.sleep(0)

    def answer(self, count):
        for _ in range(count):
            self.permits.release()


async def work(lease):
    return "paid"


async def fill_queue_of_jobs(client):
    jobs = [client.run_job(f"burst/{n}", work, hold_at_least=3600) for n in range(2 * MAX_REQUESTS)]
    tasks = [asyncio.create_task(job) for job in jobs]
    await asyncio.sleep(0)
    return tasks


@in_event_loop
async def test_call_in_a_hurry_does_not_queue_behind_unlimited_waits():
    burst = Burst()
    await burst.start()
    calls = [asyncio.create_task(burst.client.acquire(str(wait), wait=wait)) for wait in (0, 60)]
    await asyncio.sleep(0.05)
    assert not any(call.done() for call in calls), "a call has bypassed the limit"
    burst.answer(3)
    await asyncio.gather(*calls)
    await burst.client.close()


@in_event_loop
async def test_wait_does_not_collect_its_errors():
    polls = 200
    counts = []
    requests = 0

    async def intercept(path, fields):
        nonlocal requests
        requests += 1
        if requests in (polls // 2, polls):
            gc.collect()
            counts.append(sum(type(each) is holdfast.LockHeldError for each in gc.get_objects()))
        return 423 if requests < polls else None

    await Daemon(intercept).client.acquire("leader")
    assert counts[1] <= counts[0]


@in_event_loop
async def test_nested_call_does_not_queue_behind_new_work():
    burst = Burst()
    async with burst.client.lock("outer"):
        await burst.start()
        nested = asyncio.create_task(burst.client.once("nested", work, wait=60))
        await asyncio.sleep(0)
        burst.answer(2)
        assert await nested == "paid"


@in_event_loop
async def test_run_that_may_have_begun_does_not_queue_behind_new_work():
    failures = [504] * _transport.MIN_ATTEMPTS

    class LostResponses(Burst):
        async def _intercept(self, path, fields):
            if path == "/v1/once/begin" and failures:
                return failures.pop()
            return await super()._intercept(path, fields)

    burst = LostResponses()
    run = asyncio.create_task(burst.client.once("key", work, at_most_once=True))
    await burst.start()
    await asyncio.sleep(0.6)  # longer than the delay before the retry
    burst.answer(2)
    assert await asyncio.wait_for(run, 30) == "paid"


@pytest.mark.parametrize(("wait", "timeout"), [(0, 0.3), (0.3, 0.01)])
@in_event_loop
async def test_call_queues_for_its_wait_or_the_timeout(wait, timeout):
    burst = Burst(timeout)
    await burst.start()
    start = time.monotonic()
    with pytest.raises(holdfast.UnavailableError, match="fewer calls") as raised:
        await burst.client.acquire("late", wait=wait)
    assert raised.value.code == "refused"
    assert time.monotonic() - start > 0.29


@pytest.mark.parametrize(
    ("statuses", "outage"), [([503], True), ([503, 429], False), ([503, None], False), ([], False)]
)
@in_event_loop
async def test_full_queue_is_an_outage_only_if_the_calls_ahead_meet_nothing_else(statuses, outage):
    pending = list(statuses)

    async def intercept(path, fields):
        if path != "/v1/acquire":
            return None
        if not pending:
            await asyncio.Event().wait()
        return pending.pop()

    client = Daemon(intercept, timeout=3600).client
    burst = await fill_queue_of_jobs(client)
    with pytest.raises(holdfast.UnavailableError, match=f"{MAX_REQUESTS} requests") as raised:
        await client.run_job("job", work, hold_at_least=6)  # only a job leaves the queue before the timeout
    assert raised.value.is_outage == outage
    assert burst


@in_event_loop
async def test_time_in_a_moving_queue_is_not_an_outage():
    ttl = 2
    in_flight = peak = 0
    one_at_a_time = asyncio.Lock()
    failures = [503] * _transport.MIN_ATTEMPTS

    async def intercept(path, fields):
        nonlocal in_flight, peak
        if path != FINISH:
            return None
        if fields["result"] == "last":
            return failures.pop() if failures else None
        in_flight += 1
        peak = max(peak, in_flight)
        async with one_at_a_time:
            await asyncio.sleep(1.1 * ttl / MAX_REQUESTS)
        in_flight -= 1

    client = Daemon(intercept).client
    others = [client.once(str(n), work) for n in range(2 * MAX_REQUESTS)]
    *_, last = await asyncio.gather(*others, client.once("last", lambda lease: "last", ttl=ttl))
    assert last == "last"
    assert peak == MAX_REQUESTS


@in_event_loop
async def test_canceled_finish_keeps_its_lock_during_overload(monkeypatch, caplog):
    monkeypatch.setattr(_session, "RETRY_TIME", 1.5)
    ttl = 2
    overloaded = True
    refused = asyncio.Event()

    async def intercept(path, fields):
        if path == FINISH and overloaded:
            refused.set()
            return 429

    client = Daemon(intercept).client
    run = asyncio.create_task(client.once("key", work, ttl=ttl))
    await refused.wait()
    run.cancel()
    await asyncio.sleep(1.5 * ttl)
    assert run.cancelled()
    assert len((await client.inspect("once/key")).holders) == 1

    overloaded = False
    assert await client.once("key", lambda lease: "again") == "paid"
    assert not caplog.records


@in_event_loop
async def test_rejected_result_is_reported_after_overload():
    statuses = [413] + [429] * _transport.MIN_ATTEMPTS

    async def intercept(path, fields):
        if path == FINISH and statuses:
            return statuses.pop(0)

    with pytest.raises(holdfast.ConflictError) as raised:
        await Daemon(intercept).client.once("key", work)
    assert raised.value.code == "unencodable"


@in_event_loop
async def test_job_leaves_the_queue_before_another_host_can_have_run_it():
    burst = Burst(timeout=3600)
    burst.calls = await fill_queue_of_jobs(burst.client)
    with pytest.raises(holdfast.UnavailableError, match="fewer calls"):
        await asyncio.wait_for(burst.client.run_job("job", work, hold_at_least=6), 30)


@in_event_loop
async def test_refused_finishes_make_room_for_a_release():
    paths = []
    overloaded = True
    answer = asyncio.Semaphore(0)

    async def intercept(path, fields):
        paths.append(path)
        if path == FINISH and overloaded:
            await answer.acquire()
            return 429

    client = Daemon(intercept).client
    lease = await client.acquire("plain")
    runs = [asyncio.create_task(client.once(str(n), work)) for n in range(MAX_REQUESTS)]
    while paths.count(FINISH) < len(runs):
        await asyncio.sleep(0.01)
    release = asyncio.create_task(lease.release())
    await asyncio.sleep(0)
    answer.release()
    await release

    overloaded = False
    for _ in runs:
        answer.release()
    await asyncio.gather(*runs)


def test_refusal_is_not_hidden_by_a_later_failure():
    locks = FakeClient()
    problems = [b'{"code":"refused"}']

    async def request(*_, **__):
        return Response(503, "application/problem+json", problems.pop() if problems else b"{}")

    locks._daemon.request = request
    with pytest.raises(holdfast.UnavailableError) as raised:
        locks.acquire("a", wait=0)
    assert raised.value.code == "refused"


def test_exit_waits_for_canceled_finish():
    stored = []

    async def cancel_finish():
        refused = asyncio.Event()

        async def intercept(path, fields):
            if path != FINISH:
                return None
            if time.monotonic() < overload_end:
                refused.set()
                return 429
            stored.append(fields["result"])

        overload_end = time.monotonic() + 0.5
        client = Daemon(intercept).client
        run = asyncio.create_task(client.once("key", work))
        await refused.wait()
        run.cancel()
        await asyncio.wait([run])
        return client

    asyncio.run(cancel_finish())._session.release_at_exit()
    assert stored == ["paid"]


@pytest.mark.parametrize(
    ("url", "settings"),
    [
        ("redis://postgres", []),
        ("holdfast://mysql", []),
        ("postgresql+psycopg://host", ["max_conns"]),
        ("mysql://host", ["max_conns"]),
        ("mongodb+srv://host", ["maxPoolSize"]),
    ],
)
def test_refusal_names_only_a_setting_of_its_store(url, settings, monkeypatch):
    monkeypatch.setattr("holdfast._limiter.MAX_REQUESTS", 0)
    with pytest.raises(holdfast.UnavailableError, match="fewer calls") as raised:
        holdfast.Client(url, timeout=0.001).inspect("a")
    assert [setting for setting in ("max_conns", "maxPoolSize") if setting in str(raised.value)] == settings
