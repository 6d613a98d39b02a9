"""The helper process in whole applications. The shared scenarios and test_servers.py cover the rest."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager

import pytest
from conftest import TIMEOUT, require_modules

from holdfast import _helper, _session
from holdfast.testing import FakeClient

GEVENT = "import gevent.monkey; gevent.monkey.patch_all()"
PRELUDE = """
import logging, os, pathlib, signal, sys, threading, time, unittest, holdfast
locks = holdfast.Client(os.environ["HOLDFAST_TEST_URL"])
name = sys.argv[1]
raises = unittest.TestCase().assertRaises
logging.getLogger("holdfast").setLevel(logging.ERROR)
def parent_of(pid):
    try:
        return int(pathlib.Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2].split()[1])
    except OSError:  # the process has ended
        return None
def children():
    # A scan of /proc/self/task/*/children would miss a child whose thread ends meanwhile.
    return [int(pid) for pid in os.listdir("/proc") if pid.isdigit() and parent_of(pid) == os.getpid()]
def wait_until(condition):
    while not condition():
        time.sleep(0.01)
"""


@contextmanager
def application(stored, code, first=""):
    """Run a program, which must print no warning. The helper shares its standard error, so that must exit too."""
    argv = [sys.executable, "-X", "dev", "-W", "ignore::DeprecationWarning", "-u", "-c", first + PRELUDE + code]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen([*argv, stored.name], start_new_session=True, **pipes) as process:
        try:
            yield process
            assert process.communicate(timeout=TIMEOUT) == (b"done\n", b"")
        finally:
            process.kill()


def run(stored, code, first=""):
    with application(stored, code + "\nprint('done')", first):
        pass


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_to_the_group(stored, number):
    code = """
signals = {signal.SIGINT, signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, signals)
with locks.lock(name, ttl=600):
    signal.sigwait(signals)
print("done")
"""
    with application(stored, code) as process:
        stored.wait_for(holders=1)
        os.killpg(process.pid, number)


def test_clients_share_the_helper_and_leave_nothing_behind(stored):
    code = """
locks.inspect(name)
[helper] = children()
def usage():
    return [len(os.listdir(f"/proc/{each}")) for each in ("self/fd", f"{helper}/fd")]
before = usage()
for _ in range(10):
    with holdfast.without_leases(), holdfast.Client(os.environ["HOLDFAST_TEST_URL"]).lock(name):
        pass
wait_until(lambda: usage() == before)
assert children() == [helper]
"""
    run(stored, code)


@pytest.mark.parametrize("first", ["", GEVENT])
def test_fork_does_not_keep_its_parents_helper(stored, first):
    if "gevent" in first:
        require_modules("gevent")
    code = """
locks.inspect(name)
status = pathlib.Path(f"/proc/{children()[0]}/status")
if os.fork():
    sys.exit()
def is_gone():
    try:
        return "zombie" in status.read_text()
    except OSError:
        return True
wait_until(is_gone)
locks.acquire(name).release()
"""
    run(stored, code, first)


def test_gevent_may_patch_after_the_import(stored):
    """That is the order under gunicorn's --preload, where each worker patches itself."""
    require_modules("gevent")
    code = f"""
import warnings
warnings.filterwarnings("ignore", "Monkey-patching ssl")
{GEVENT}
with locks, locks.lock(name, wait=0):
    pass
"""
    run(stored, code)


def test_idle_client_has_no_threads(stored):
    code = """
for _ in range(2):
    with locks.lock(name):
        helpers = children()
    wait_until(lambda: len(os.listdir("/proc/self/task")) == 1)
    assert children() == helpers
"""
    run(stored, code)


@pytest.mark.parametrize("first", ["", GEVENT])
def test_fork_ends_idle_threads_and_spares_busy_ones(stored, first):
    if "gevent" in first:
        require_modules("gevent")
    code = """
holdfast._helper.MAX_FORK_DELAY = 3600
def fork():
    if os.fork() == 0:
        with locks.lock(name + "/child", ttl=3600):
            time.sleep(0.01)
        os._exit(0)
    threads = len(holdfast._background._serving)
    assert os.wait()[1] == 0
    return threads
locks.acquire(name).release()
assert fork() == 0
with locks.lock(name, ttl=3600):
    assert fork() == 3
"""
    run(stored, code, first)


def test_uwsgi_master_has_no_idle_threads_after_a_call(stored):
    """uWSGI calls no hook before it forks. test_servers.py has the real server, which crashed only now and then."""
    first = "import sys, types; uwsgi = sys.modules['uwsgi'] = types.SimpleNamespace(worker_id=lambda: 0)"
    code = """
holdfast._helper.MAX_FORK_DELAY = 3600
def has_threads():
    return locks._session._link.helper._worker.busy
with locks.lock(name, ttl=3600):
    assert has_threads()
assert not has_threads()
locks.inspect(name)
assert not has_threads()
uwsgi.worker_id = lambda: 1
holdfast._helper.Helper._end_idle_threads = None  # a worker must not pay for it
locks.acquire(name).release()
"""
    run(stored, code, first)


@pytest.mark.parametrize("first", ["", GEVENT])
def test_fork_does_not_wait_for_threads_that_get_another_call(stored, first):
    if "gevent" in first:
        require_modules("gevent")
    code = """
holdfast._helper.MAX_FORK_DELAY = 3600
locks.inspect(name)
worker = locks._session._link.helper._worker
join = worker.join
def call_and_join(*args, **kwargs):
    locks.acquire(name)  # as another thread would at this moment
    join(*args, **kwargs)
worker.join = call_and_join
if os.fork() == 0:
    os._exit(0)
os.wait()
"""
    run(stored, code, first)


def test_fork_while_the_helper_starts_inherits_no_pipe(stored):
    code = """
def pipes():
    return {number for number in range(3, 64) if pathlib.Path(f"/proc/self/fd/{number}").is_fifo()}
before = pipes()
holdfast._helper.MAX_FORK_DELAY = 3600
starting = threading.Event()
pipe = os.pipe
def slow_pipe():
    ends = pipe()
    starting.set()
    time.sleep(0.05)
    return ends
os.pipe = slow_pipe
caller = threading.Thread(target=locks.inspect, args=[name])
caller.start()
starting.wait()
child = os.fork()
if child == 0:
    inherited = pipes() - before
    locks.inspect(name)
    os._exit(len(inherited))
assert os.waitpid(child, 0)[1] == 0
caller.join()
"""
    run(stored, code)


def test_helper_that_died_while_idle_fails_no_call(stored):
    code = """
signal.signal(signal.SIGPIPE, signal.SIG_DFL)
locks.inspect(name)
wait_until(lambda: len(os.listdir("/proc/self/task")) == 1)
[helper] = children()
os.kill(helper, signal.SIGKILL)
os.waitid(os.P_PID, helper, os.WEXITED | os.WNOWAIT)
locks.try_acquire(name).release()
"""
    run(stored, code)


@pytest.mark.parametrize("first", ["", GEVENT])
def test_close_ends_the_helper_and_fails_no_other_clients_call(stored, first):
    if "gevent" in first:
        require_modules("gevent")
    code = """
def use_clients(number):
    for _ in range(5):
        with holdfast.Client(os.environ["HOLDFAST_TEST_URL"]) as client:
            client.try_acquire(f"{name}/{number}").release()
threads = [threading.Thread(target=use_clients, args=[number]) for number in range(3)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
wait_until(lambda: not children())
"""
    run(stored, code, first)


def test_missing_program_names_the_way_out(stored, tmp_path):
    code = f"""
import sysconfig
sysconfig.get_path = lambda _: {str(tmp_path)!r}
path = os.environ.pop("PATH")
with raises(holdfast.HoldfastError) as raised:
    locks.acquire(name)
assert "put holdfast on the PATH" in str(raised.exception)
pathlib.Path({str(tmp_path)!r}, "holdfast").touch()
with raises(holdfast.HoldfastError) as raised:
    locks.acquire(name)
assert "chmod +x" in str(raised.exception)
os.environ["PATH"] = path
locks.acquire(name).release()
"""
    run(stored, code)


def install(directory, script):
    """Make a shell script the next helper process, and return the code that has a program use it."""
    program = directory / "holdfast"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    return f"holdfast._helper.find_program = lambda: {str(program)!r}"


def test_program_that_lacks_threads_or_memory_is_tried_again(stored, tmp_path):
    script = f'mkdir {tmp_path}/1 2>&- && exit 2; mkdir {tmp_path}/2 2>&- && exit 2; exec holdfast "$@"'
    code = """
with raises(holdfast.UnavailableError) as raised:
    locks.try_acquire(name)
assert not raised.exception.is_outage
assert locks.lead(name, lambda _: "led") == "led"
"""
    run(stored, install(tmp_path, script) + code)


def test_line_that_the_helpers_death_cuts_short_is_no_result(stored, tmp_path):
    script = r"""
echo '{"event":"ping"}'
id=$(sed -n '/"op":"once"/{s/.*"id":\([0-9]*\).*/\1/p;q}')
printf '{"event":"done","id":%s,"replayed":true,"result":{"a":1}' "$id"
kill -9 $$"""
    code = """
with raises(holdfast.UnavailableError) as raised:
    locks.once(name, print)
assert "killed by signal 9" in str(raised.exception)
"""
    run(stored, install(tmp_path, script) + code)


def test_job_counts_the_start_of_the_helper(stored):
    code = """
find_program, clock_gettime = holdfast._helper.find_program, time.clock_gettime
def find_slowly():
    time.clock_gettime = lambda clock: clock_gettime(clock) + 40
    return find_program()
holdfast._helper.find_program = find_slowly
with raises(holdfast.UnavailableError) as raised:
    locks.run_job(name, print, hold_at_least=60)
assert "too late" in str(raised.exception)
assert locks.run_job(name, id, hold_at_least=60)
"""
    run(stored, code)


@pytest.mark.parametrize("amount", [3, 3_000_000])
def test_ids_are_consecutive_although_another_thread_takes_some(amount, monkeypatch):
    """Without the GIL, that can happen between any two steps of an iterator."""
    source = _helper._id_blocks
    first = _helper.new_ids(1)[0]
    others = []

    def interleave():
        yield next(source)
        with monkeypatch.context() as patch:
            patch.setattr(_helper, "_id_blocks", source)
            others.extend(_helper.new_ids(1))
        yield from source

    monkeypatch.setattr(_helper, "_id_blocks", interleave())
    ids = _helper.new_ids(amount)
    others.extend(_helper.new_ids(1))
    assert first < ids[0]
    assert (len(ids), ids[-1] - ids[0]) == (amount, amount - 1)
    assert not any(ids[0] <= other <= ids[-1] for other in others)


def test_mocks_of_other_programs_do_not_affect_the_helper(stored):
    code = """
from unittest.mock import patch
with patch("subprocess.Popen"), patch("shutil.which"), patch("time.sleep"):
    with locks, locks.lock(name, wait=0) as lease:
        assert not lease.wait_lost(0.1)
"""
    run(stored, code)


@pytest.mark.parametrize("take", ["acquire", "enter"])
def test_request_lists_few_of_many_leases(take, monkeypatch):
    locks = FakeClient()
    lists = []
    to_line = _session.to_line
    monkeypatch.setattr(_session, "to_line", lambda line: lists.append(line.get("within", ())) or to_line(line))
    with ExitStack() as stack:
        for number in range(200):
            if take == "acquire":
                stack.callback(locks.acquire(str(number)).release)
            else:
                stack.enter_context(locks.lock(str(number)))
        with locks.lock("0", reentrant=True, wait=0):  # the oldest is still known
            assert max(map(len, lists)) == 9
