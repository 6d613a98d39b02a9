import pickle
import signal
import subprocess
import sys
import textwrap
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import holdfast


def start_script(stored, source):
    url = stored.url.replace("127.0.0.1", "localhost")  # requires a DNS lookup
    prelude = f"import holdfast, os, signal, sys, threading\nlocks, name = holdfast.Client({url!r}), {stored.name!r}\n"
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", prelude + textwrap.dedent(source)]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def test_block_reports_loss(locks, stored):
    with pytest.raises(holdfast.LostError), locks.lock(stored.name):
        stored.force_release()


def test_block_prefers_its_own_error(locks, stored):
    with pytest.raises(KeyError), locks.lock(stored.name):
        stored.force_release()
        raise KeyError


@pytest.mark.parametrize("error", [KeyError, KeyboardInterrupt, SystemExit])
def test_exception_releases(locks, stored, error):
    with pytest.raises(error), locks.lock(stored.name):
        raise error
    stored.wait_for(holders=0)


def test_early_release(locks, stored):
    with locks.lock(stored.name) as lease:
        assert not lease.wait_lost(0.01)
        lease.release()
        assert not lease.valid


def test_context_manager_is_single_use(locks, stored):
    lock = locks.lock(stored.name)
    with lock as lease:
        with pytest.raises(RuntimeError, match="reuse"), lock:
            pass
        assert lease.valid


def test_concurrent_calls_have_separate_leases(locks, stored):
    everyone = threading.Barrier(4, timeout=60)

    @locks.lock(stored.name, limit=4)
    def work(_):
        everyone.wait()
        return holdfast.current_lease().token

    with ThreadPoolExecutor(4) as pool:
        assert len(set(pool.map(work, range(4)))) == 4
    stored.wait_for(holders=0)


def test_decorator_rejects_deferred_work(locks, async_locks, stored):
    def generator():
        yield

    async def async_generator():
        yield

    async def coroutine():
        pass

    for client, wrong_kind in (locks, coroutine), (async_locks, print):
        for function in generator, async_generator, wrong_kind:
            with pytest.raises(TypeError):
                client.lock(stored.name)(function)
    with pytest.raises(TypeError):
        locks.lock(stored.name)(lambda: generator())()


@pytest.mark.parametrize(
    "options",
    [{"timeout": 1}, {"wait": -1}, {"wait": True}, {"ttl": 0}, {"ttl": float("nan")}, {"limit": 2, "shared": True}],
)
def test_invalid_options(locks, options):
    with pytest.raises((TypeError, ValueError), match=next(iter(options))):
        locks.lock("job", **options)


@pytest.mark.parametrize("urls", [[], "localhost:4653", "http://a,http://b", "http://:secret@a"])
def test_invalid_urls(urls):
    with pytest.raises(ValueError, match="URL"):
        holdfast.Client(urls)


def test_errors_can_cross_processes():
    assert pickle.loads(pickle.dumps(holdfast.HeldError("held", 423, "rival"))).holder == "rival"


def test_oversized_result_counts_as_done(locks, stored):
    for function in lambda _: "x" * (8 << 20), lambda _: pytest.fail("ran twice"):
        with pytest.raises(holdfast.ConflictError):
            locks.once(stored.key, function)


def test_suspend_ends_the_lease(locks, stored, monkeypatch):
    lease, now = locks.acquire(stored.name, ttl=3600), holdfast._hold.now
    with monkeypatch.context() as patch:
        patch.setattr(holdfast._hold, "now", lambda: now() + 3600)
        assert not lease.valid
    with pytest.raises(holdfast.LostError):
        lease.release()


def test_ctrl_c_leaves_the_queue(locks, stored):
    with locks.lock(stored.name):
        script = start_script(stored, "signal.signal(signal.SIGINT, signal.default_int_handler); locks.acquire(name)")
        stored.wait_for(holders=1, waiters=1)
        script.send_signal(signal.SIGINT)
        assert script.communicate(timeout=60)[0].endswith("KeyboardInterrupt\n")
        stored.wait_for(holders=1)


def test_forked_child_does_not_inherit_leases(stored):
    source = """
        with locks.lock(name) as lease:
            if os.fork() == 0:
                with locks.lock(name + "/child") as own:
                    print(lease.valid, own.valid)
                lease.release()
                sys.exit()
            os.wait()
        """
    assert start_script(stored, source).communicate(timeout=60)[0] == "False True\n"


def test_thread_outlives_main_thread(stored):
    source = """
        def work():
            threading.main_thread().join()
            with locks.lock(name, wait=0):
                print("done")

        threading.Thread(target=work).start()
        """
    assert start_script(stored, source).communicate(timeout=60)[0] == "done\n"
