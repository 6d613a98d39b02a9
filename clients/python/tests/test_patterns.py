"""The Python code in the guides that serve every language."""

import logging
import os
import re
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from conftest import TIMEOUT, require_modules, require_results, require_variable, wait_until

import holdfast
from holdfast.testing import FakeClient

DOCS = Path(__file__).parent / "../../../docs"


def load(page, function, **variables):
    """Return a function that a code block on the page defines, with the given global variables."""
    blocks = re.findall(r"```python\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)
    [source] = [block for block in blocks if f"def {function}(" in block]
    scope = {"holdfast": holdfast, "logging": logging, "uuid": uuid, **variables}
    exec(source, scope)
    return scope[function]


@pytest.fixture
def cache():
    require_modules("redis")
    require_variable("HOLDFAST_TEST_BROKER_URL", "the URL of a Redis server")
    import redis

    with redis.Redis.from_url(os.environ["HOLDFAST_TEST_BROKER_URL"], decode_responses=True) as client:
        yield client


def test_token_is_refreshed_once(locks, stored, cache):
    callers = 8
    all_missed = threading.Barrier(callers)

    def lock(name, **options):
        all_missed.wait(TIMEOUT)
        return locks.lock(name, **options)

    services = SimpleNamespace(cache=cache, refresh_token=Mock(return_value="secret"))
    get_token = load("guides/patterns.md", "get_token", locks=SimpleNamespace(lock=lock), services=services)
    with ThreadPoolExecutor(callers) as pool:
        assert list(pool.map(get_token, [stored.key] * callers)) == ["secret"] * callers
    services.refresh_token.assert_called_once()


def test_old_value_is_served_during_a_refresh(locks):
    values = {}
    cache = SimpleNamespace(get=values.get, set=lambda key, value, ttl: values.update({key: value}))
    services = SimpleNamespace(cache=cache, fetch_rates=Mock(side_effect=["old"]))
    get_rates = load("guides/patterns.md", "get_rates", locks=locks, services=services)
    assert [get_rates(), get_rates()] == ["old", "old"]

    def fetch_rates():
        with ThreadPoolExecutor() as other_worker:
            assert other_worker.submit(get_rates).result() == "old"
        return "new"

    services.fetch_rates = fetch_rates
    del values["rates/fresh"]
    assert get_rates() == "new"


def test_old_value_is_served_during_an_outage():
    cache = {"rates": "old"}
    locks = SimpleNamespace(lock=Mock(side_effect=holdfast.UnavailableError("the store is down")))
    get_rates = load("guides/patterns.md", "get_rates", locks=locks, services=SimpleNamespace(cache=cache))
    assert get_rates() == "old"

    cache.clear()
    with pytest.raises(holdfast.UnavailableError):
        get_rates()


def test_workers_share_periodic_work(locks, stored):
    tenants = [f"{stored.key}/{i}" for i in range(3)]
    all_working = threading.Barrier(len(tenants))
    synced = []

    def sync(tenant, lease):
        synced.append(tenant)
        all_working.wait(TIMEOUT)

    sync_due_tenants = load("guides/patterns.md", "sync_due_tenants", locks=locks, services=SimpleNamespace(sync=sync))
    with ThreadPoolExecutor(len(tenants)) as pool:
        list(pool.map(sync_due_tenants, [tenants] * len(tenants)))
    sync_due_tenants(tenants)  # none is due
    assert sorted(synced) == tenants


def test_no_key_runs_again_during_a_migration(stored):
    require_results()
    with (
        closing(holdfast.Client(stored.url, prefix=f"{stored.key}/old/")) as old,
        closing(holdfast.Client(stored.url, prefix=f"{stored.key}/new/")) as new,
    ):
        both = load("guides/migrating.md", "once_in_both", old=old, new=new)
        # These are the versions that run side by side in one of the two deploys.
        for key, (first, retry) in enumerate([(old.once, both), (both, old.once), (both, new.once), (new.once, both)]):
            assert first(str(key), lambda lease: "charged") == "charged"
            assert retry(str(key), lambda lease: "charged again") == "charged"

        def decline(lease):
            raise holdfast.NoEffectError("the provider is busy")

        with pytest.raises(holdfast.NoEffectError):
            both("declined", decline, at_most_once=True)
        assert both("declined", lambda lease: "charged", at_most_once=True) == "charged"


def test_redis_rejects_a_stale_token(stored, cache):
    fenced_set = load("concepts/fencing-tokens.md", "fenced_set")
    for token in (10, 2**60):  # the first has one more digit than its predecessor, and the second is no exact double
        fenced_set(cache, SimpleNamespace(token=token), stored.key, "first")
        fenced_set(cache, SimpleNamespace(token=token), stored.key, "second")
        with pytest.raises(holdfast.LockLostError):
            fenced_set(cache, SimpleNamespace(token=token - 1), stored.key, "stale")
        assert cache.get(stored.key) == "second"


def test_prefix_separates_tests(stored, monkeypatch):
    require_results()
    monkeypatch.setenv("HOLDFAST_STORE", stored.url)
    prefixed_locks = load("guides/testing.md", "prefixed_locks", pytest=SimpleNamespace(fixture=contextmanager))
    with prefixed_locks() as first, prefixed_locks() as second:
        assert first.once("payment", lambda lease: 1) == 1
        assert second.once("payment", lambda lease: 2) == 2


def test_last_change_is_rebuilt_and_runs_do_not_pile_up(locks):
    changes, seen = [], []
    started, proceed = threading.Event(), threading.Event()

    def rebuild(lease):
        seen.append(len(changes))
        started.set()
        assert proceed.wait(TIMEOUT)

    services = SimpleNamespace(rebuild_index=rebuild)
    rebuild_index = load("guides/patterns.md", "rebuild_index", locks=locks, services=services)
    with ThreadPoolExecutor(2) as pool:
        running = pool.submit(rebuild_index)
        assert started.wait(TIMEOUT)
        waiting = pool.submit(rebuild_index)
        wait_until(lambda: locks.inspect("index/next").holders)
        for change in range(60):
            changes.append(change)
            rebuild_index()
        proceed.set()
        running.result()
        waiting.result()
    assert seen == [0, 60]


def test_rebuild_frees_its_lock_after_losing_its_place_in_line():
    with closing(FakeClient()) as fake:

        def acquire_after_outage(name):
            fake.lose("index/next")
            return fake.acquire(name)

        locks = SimpleNamespace(try_acquire=fake.try_acquire, acquire=acquire_after_outage)
        services = Mock()
        load("guides/patterns.md", "rebuild_index", locks=locks, services=services)()
        services.rebuild_index.assert_called_once()
        assert not fake.inspect("index").holders


def test_health_names_the_leader(locks):
    health = load("guides/leader-election.md", "health", locks=locks)
    assert health() == {"leader": None}
    assert locks.lead("scheduler", lambda lease: health(), label="web1") == {"leader": "web1"}

    down = SimpleNamespace(leader=Mock(side_effect=holdfast.UnavailableError("down")))
    assert load("guides/leader-election.md", "health", locks=down)() == {"leader": None}
