"""The helper process, `holdfast --stdio`, which waits for locks, renews them and talks to the store.

Three threads serve it: a heartbeat, a reader and a writer. Callers only add whole lines to a queue and wait for
signals. An exception from a signal handler therefore cannot leave a message half sent or half handled, and a blocked
event loop is not mistaken for a frozen process. The threads end when no call is open, and start again with the next.
"""

import _thread
import atexit
import os
import signal
import subprocess
import sys
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from itertools import count

from ._background import Pipe, Worker, can_wait, notifier, start_thread, uses_greenlets
from ._call import Call
from ._io import Alarm, Signal, block, now, run
from ._program import find_program, start_failure, start_process, wrong_program
from ._protocol import Failure, Json, from_line, refusal, to_line

# These durations are in seconds.
HEARTBEAT = 0.5
MAX_SILENCE = 10
MAX_START = 60
CATCH_UP = 0.25  # how long the reader gets after a stall of this process, since renewals may be waiting in the pipe
GRACE_PERIOD = 3.0  # how long `close` waits for holders and then for the helper, and how long exit waits for releases
MAX_FORK_DELAY = 1.0

GO_RUNTIME_FAILURE = 2  # the exit status of a Go program that cannot get a thread or memory, which may pass

_IDS_PER_BLOCK = 1 << 16  # at 10,000 calls a second, the helper's 64-bit IDs then last for centuries
_id_blocks = count(1)
_helpers: set[Helper] = set()  # those whose pipes may be open
_mutexes: dict[int, AbstractContextManager[object]] = {}  # by process ID, because a fork could leave one locked
# Keeps a fork from copying the pipes of a helper that is starting: Popen would wait until that child has exited. It is
# acquired only with a timeout, because a signal handler's exception in a fork's hook can leave it locked.
_spawn_mutex = _thread.RLock()


def mutex() -> AbstractContextManager[object]:
    """Return the mutex for adding and removing clients, which keeps an unused helper from stopping as it gets one."""
    return _mutexes.setdefault(os.getpid(), _thread.RLock())


def new_ids(amount: int) -> range:
    """Return consecutive IDs for calls or clients. This takes no mutex, so finalizers and signal handlers can use it.

    Without the GIL, only a single `next` is atomic, so that reserves a whole block of IDs. A set of locks that needs
    several blocks starts over if another thread has taken one in between.
    """
    while True:
        blocks = [next(_id_blocks) for _ in range(amount // _IDS_PER_BLOCK + 1)]
        if blocks[-1] - blocks[0] == len(blocks) - 1:
            first = blocks[0] * _IDS_PER_BLOCK
            return range(first, first + amount)


class Helper:
    """One run of the helper process, which all clients in this process share."""

    def __init__(self) -> None:
        self.calls: dict[int, Call] = {}  # those that have not had their `done`, by ID
        self.held: dict[str, int] = {}  # how many of them have been granted each lock
        self.exited = Signal()
        self._pid = os.getpid()
        self._loggers: dict[int, Callable[[str], None]] = {}  # of the open clients, by their numbers
        self._program = ""
        self._process: subprocess.Popen[bytes] | None = None
        self._input = Pipe()
        self._output = Pipe()
        self._ready = False  # its first line has arrived
        self._failure: Failure | None = None  # why it takes no further calls
        self._latest_id = 0  # of the latest request that has calls
        self._silence = 0.0
        self._partial_line = bytearray()
        self._unsent: deque[bytes] = deque()
        self._writer_alarm = Alarm()
        self._worker = Worker(self._has_work, self._serve)

    @staticmethod
    def get() -> Helper:
        """Return the running helper, or a new one that starts with its first line. The caller must hold the mutex."""
        _disown_inherited()  # uWSGI forks without calling Python's hooks
        for helper in _helpers.copy():
            if helper.running:
                return helper
        helper = Helper()
        _helpers.add(helper)
        return helper

    @property
    def inherited(self) -> bool:
        """Whether this process is a fork of the helper's parent."""
        return os.getpid() != self._pid

    @property
    def running(self) -> bool:
        """Whether the helper takes further calls."""
        if self.inherited:
            return False
        # While no call is open, there is no reader to notice its death.
        if self._process and not self._failure and not self._worker.busy and self._process.poll() is not None:
            self._on_exit(self._process.returncode)
        return not self._failure

    def add_client(self, number: int, warn: Callable[[str], None]) -> None:
        """Add a client, which keeps the helper running until it is removed. `warn` gets its warnings."""
        self._loggers[number] = warn

    def remove_client(self, number: int) -> None:
        """Remove a client whose `close` is done, and end the helper if that was the last."""
        with mutex():
            self._loggers.pop(number, None)
            if not self._loggers:
                self._stop(refusal("the helper process has been closed"))

    def drop_client(self, number: int) -> None:
        """Close a client that has been garbage collected. The helper stays, since the next request may make another."""
        if self._loggers.pop(number, None):
            self.send(to_line({"op": "close", "client": number, "id": new_ids(1)[0]}))

    def begin(self, calls: Sequence[Call], line: bytes) -> None:
        """Send a request, whose answers go to the calls."""
        try:
            for call in calls:
                self.calls[call.id] = call
            self._latest_id = calls[0].id
            self.send(line)
        except BaseException:
            # The request may not have been sent, and would then never get its `done`.
            for call in calls:
                call.cancel()
                self._fail(call, refusal("the call was interrupted"))
            raise
        if self._failure:  # `_stop` may have missed the calls
            for call in calls:
                self._fail(call, self._failure)

    def send(self, line: bytes) -> None:
        """Queue a line for the writer. This never blocks, and is safe in a finalizer or a signal handler."""
        if self._failure or self.inherited:
            return
        self._unsent.append(line)
        if not sys.is_finalizing():
            self._writer_alarm.ring()
            self._wake()
        elif self._ready:
            # The interpreter has stopped the writer, and is closing a generator that is inside a block, for example.
            with suppress(OSError):
                self._flush()

    def _wake(self) -> None:
        try:
            self._worker.wake()
        except RuntimeError as error:
            if self._worker.running:  # then the error is a signal handler's, and other callers may have leases
                raise
            self._stop(refusal(f"cannot start a thread for the helper process: {error}", "died"))

    def _has_work(self) -> bool:
        if self.inherited:  # greenlets go on running in a fork
            return False
        return not self.exited.is_set if self._failure else bool(self.calls or self._unsent)

    # The heartbeat's thread.

    def _serve(self) -> None:
        """Start the reader, and send heartbeats until that has ended."""
        reader_ended = Signal()
        self._silence = 0
        try:
            start_thread(lambda: self._run_reader(reader_ended))
        except RuntimeError as error:
            self._stop(start_failure(self._program, error))
            self._clean_up()
            return

        beat_at = now() + HEARTBEAT
        wake_at = beat_at
        while True:
            run(block([reader_ended], wake_at - now()))
            if reader_ended.is_set or self.inherited:
                return
            time = now()
            if time >= beat_at:
                beat_at = time + HEARTBEAT
                self._beat()
            if time > wake_at + CATCH_UP:
                run(block([reader_ended], CATCH_UP))
            wake_at = min(beat_at, self._tick(time))

    def _beat(self) -> None:
        if self._ready:
            self.send(_ping())
        # Counting beats, unlike reading the clock, does not blame the helper for a stall of this process.
        self._silence += HEARTBEAT
        limit = MAX_SILENCE if self._ready else MAX_START
        if self._silence > limit:
            self._on_silence(f"the helper process has not responded for {limit} seconds")

    def _tick(self, time: float) -> float:
        """Let the observers act on the time, and return the next deadline."""
        calls = self.calls.copy().values()
        for call in calls:
            call.observer.tick(time)
        return min((call.deadline for call in calls if call.working and call.deadline > time), default=time + HEARTBEAT)

    def _on_silence(self, message: str) -> None:
        """Fail the calls that have nothing to lose. The helper may yet recover, so it is killed only if that is all."""
        failure = refusal(message, "silent")
        time = now()
        has_valid_lease = False
        to_fail = []
        for call in self.calls.copy().values():
            # A run that has ended needs its lease for as long as its outcome is being stored.
            if not call.cancel() and (call.working or call.is_run) and time < call.deadline:
                has_valid_lease = True
            elif not call.working:
                to_fail.append(call)
        if has_valid_lease:
            for call in to_fail:
                self._fail(call, failure)
            return
        if not self._failure:
            self._warn(f"{message}, and was killed")
        self._kill(failure)

    # The reader's thread.

    def _run_reader(self, ended: Signal) -> None:
        writer_ended: Signal | None = None
        done_reading = Signal()
        try:
            if not self._process and not self._failure:
                self._spawn()
            self._output.adapt()
            self._input.adapt()
            while self._process:
                # The first line shows that the helper is reading, so the writer's first `ping` will not be delayed.
                if self._ready and not writer_ended:
                    writer_ended = self._start_writer(done_reading)
                if not self._read():
                    break
        except Exception as error:
            self._kill(start_failure(self._program, error))
        finally:
            done_reading.set()
            self._writer_alarm.ring()
            if writer_ended:
                run(block([writer_ended]))
            if self._failure:
                self._clean_up()
            ended.set()

    def _spawn(self) -> None:
        stdin = stdout = -1
        _spawn_mutex.acquire(timeout=MAX_FORK_DELAY)
        try:
            self._program = find_program()
            stdin, descriptor = os.pipe()
            self._input = Pipe(descriptor)
            descriptor, stdout = os.pipe()
            self._output = Pipe(descriptor)
            self._process = start_process(self._program, stdin, stdout)
        finally:
            Pipe(stdin).close()
            Pipe(stdout).close()
            _release_spawn_mutex()

    def _read(self) -> bool:
        """Handle the next lines. Return False if the helper has exited, or if the threads have nothing left to do."""
        data = self._output.read()
        if not data:
            self._on_exit(self._await_exit())
            return False
        self._silence = 0
        self._partial_line += data
        # Only the new data is searched, so a line that takes many reads costs no more than one that does not.
        if b"\n" not in data:
            return True
        *lines, self._partial_line = self._partial_line.split(b"\n")
        is_idle = False
        for line in lines:
            try:
                message = from_line(line)
                # Ending with each last call would cost three new threads for every lock, so wait for the next `ping`.
                is_idle = not self.calls
                self._dispatch(message)
            except ValueError, KeyError, TypeError:
                self._kill(wrong_program(self._program, "wrote a line that is not JSON"))
                return False
            self._ready = True
        return not is_idle or bool(self._unsent or self._failure)

    def _dispatch(self, message: Json) -> None:
        event = message["event"]
        if event == "log":
            if warn := self._loggers.get(message["client"]):
                warn(message["message"])
            return
        number = message.get("id", 0)
        call = self.calls.pop(number, None) if event == "done" else self.calls.get(number)
        if not call:
            return
        if event == "granted":
            self.held[message["name"]] = self.held.get(message["name"], 0) + 1
        elif event == "done" and call.granted:
            self._count_release(call.granted["name"])
        call.receive(message)

    def _count_release(self, name: str) -> None:
        others = self.held.get(name, 0) - 1
        if others > 0:
            self.held[name] = others
        else:
            self.held.pop(name, None)

    def _await_exit(self) -> int | None:
        """Return the exit status of a process that has closed its output, or has been killed."""
        with suppress(subprocess.TimeoutExpired):
            return self._process.wait(GRACE_PERIOD) if self._process else None
        return None

    def _clean_up(self) -> None:
        self._input.close()
        self._output.close()
        if not self.inherited:
            self._await_exit()
        _helpers.discard(self)
        self.exited.set()

    # The writer's thread.

    def _start_writer(self, done_reading: Signal) -> Signal:
        """Start the writer, and return a signal for its end."""
        ended = Signal()
        self._writer_alarm = Alarm()  # gevent may have patched the process since the last one was made
        start_thread(lambda: self._run_writer(done_reading, ended))
        return ended

    def _run_writer(self, done_reading: Signal, ended: Signal) -> None:
        if sys.platform != "win32" and not uses_greenlets():
            # Otherwise the helper's death would kill a program that has restored this signal's default action.
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGPIPE])
        try:
            self._unsent.appendleft(_ping())  # from which the helper computes the first deadlines
            while not self._failure:
                self._flush()
                if done_reading.is_set:
                    return
                self._writer_alarm.sleep()
            self._input.close()
        except OSError:
            pass  # the helper has died, which the reader reports
        finally:
            ended.set()

    def _flush(self) -> None:
        """Write the queued lines. Those that have piled up share a write."""
        lines = [self._unsent.popleft() for _ in range(len(self._unsent))]
        if not self.inherited:
            self._input.write(b"".join(lines))

    # Any thread.

    def _on_exit(self, status: int | None) -> None:
        if self._failure:  # it was told to exit
            return
        if status is not None and status < 0:
            message = f"the helper process was killed by signal {-status}"
        elif self._ready or status == GO_RUNTIME_FAILURE:
            message = f"the helper process exited with status {status}"
        else:
            self._stop(wrong_program(self._program, f"exited with status {status} before it was ready"))
            return
        self._warn(message)
        self._stop(refusal(message, "died"))

    def _warn(self, message: str) -> None:
        for warn in self._loggers.copy().values():
            warn(message)

    def _fail(self, call: Call, failure: Failure) -> None:
        self._dispatch({"event": "done", "id": call.id, "error": failure})

    def _kill(self, failure: Failure) -> None:
        self._stop(failure)
        if self._process and not self.inherited:
            self._process.kill()

    def _stop(self, failure: Failure) -> None:
        """Make the helper exit, and fail any open calls. The next call starts another."""
        if self.inherited:
            return
        self._failure = self._failure or failure
        self._writer_alarm.ring()
        with suppress(RuntimeError):  # without a thread to close its input, the helper stays until this process exits
            self._worker.wake()
        for call in self.calls.copy().values():
            self._fail(call, failure)

    def _end_idle_threads(self) -> None:
        latest_id = self._latest_id  # first, so that no call falls between this and the next check
        if self.calls or not self._worker.busy:
            return
        # The reader is waiting for a line. The helper answers this at once, because there is no such client.
        self.send(to_line({"op": "close", "client": 0, "id": new_ids(1)[0]}))
        # A call from another thread keeps the threads running, even if it is over before this one looks again.
        self._worker.join(MAX_FORK_DELAY, give_up=lambda: self._latest_id != latest_id)


def _ping() -> bytes:
    return b'{"op":"ping","now_ms":%d}\n' % (now() * 1000)


def all_calls() -> list[Call]:
    """Return the open calls of all clients in this process."""
    return [call for helper in _helpers.copy() if not helper.inherited for call in helper.calls.copy().values()]


@atexit.register  # on import, so that it runs after the handlers that the application registers later
def _release_at_exit() -> None:
    calls = all_calls()
    for call in calls:
        call.observer.before_exit()
    end = now() + GRACE_PERIOD
    for call in calls:
        if call.ending:
            run(block([call.finished], end - now()))
    notifier().worker.join(end - now())


def end_idle_threads() -> None:
    """End the threads of each helper that has no open call. This blocks for up to MAX_FORK_DELAY."""
    if can_wait():
        for helper in _helpers.copy():
            helper._end_idle_threads()


def _before_fork() -> None:
    end_idle_threads()  # Python warns of a fork while another thread is running
    _spawn_mutex.acquire(timeout=MAX_FORK_DELAY)


def _release_spawn_mutex() -> None:
    with suppress(RuntimeError):  # the wait for it has timed out
        _spawn_mutex.release()


def _disown_inherited() -> None:
    """Close a fork's copies of the pipes, so that a helper ends with its own parent."""
    for helper in _helpers.copy():
        if helper.inherited:
            _helpers.discard(helper)
            helper._input.close()
            helper._output.close()


if sys.platform != "win32":
    os.register_at_fork(before=_before_fork, after_in_child=_disown_inherited)
    os.register_at_fork(after_in_parent=_release_spawn_mutex, after_in_child=_release_spawn_mutex)
