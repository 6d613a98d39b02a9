import ctypes
import queue
import signal
import sys
import threading
import time

import protocol

import holdfast
from holdfast.testing import FakeClient


def interrupt_after(seconds):
    """Raise KeyboardInterrupt in the calling thread later, as Ctrl-C would."""
    if threading.current_thread() is threading.main_thread():
        signal.setitimer(signal.ITIMER_REAL, seconds)
        return
    # Signals reach only the main thread. This takes effect once the thread's current system call has returned.
    args = ctypes.c_ulong(threading.get_ident()), ctypes.py_object(KeyboardInterrupt)
    threading.Timer(seconds, ctypes.pythonapi.PyThreadState_SetAsyncExc, args).start()


def interrupt_client(_, frame):
    """Raise KeyboardInterrupt, unless the client has already handed over its lease."""
    if frame.f_code.co_filename != __file__:
        raise KeyboardInterrupt


def cancel_interruption():
    if threading.current_thread() is threading.main_thread():
        signal.setitimer(signal.ITIMER_REAL, 0)


class Caller:
    client = None

    def __init__(self, name):
        self.name = name
        self.commands = queue.SimpleQueue()
        self.leases = []

    def serve(self):
        while True:
            op, args = self.commands.get()
            if op in protocol.BLOCK_ENDINGS:
                return protocol.end_block(op, args)
            if op == "block":
                protocol.write(self.name, {})
                time.sleep(args["for"])
                continue
            try:
                reply = getattr(self, op)(**args) or {}
            except protocol.ERRORS as error:
                reply = protocol.error_reply(error)
            protocol.write(self.name, reply)

    def work(self, lease):
        outer = self.leases.copy()
        protocol.write(self.name, self.push(lease))
        try:
            return self.serve()
        finally:
            self.leases = outer

    def push(self, lease):
        cancel_interruption()
        self.leases.append(lease)
        return protocol.lease_reply(lease)

    def open(self, **options):
        Caller.client = protocol.open_client(holdfast.Client, FakeClient, **options)

    def acquire(self, name=None, names=None, cancel_after=None, **options):
        if cancel_after:
            interrupt_after(cancel_after)
        return self.push(self.client.acquire_all(names, **options) if names else self.client.acquire(name, **options))

    def try_acquire(self, **options):
        lease = self.client.try_acquire(**options)
        return lease and self.push(lease)

    def check(self):
        self.leases[-1].check()

    def remaining(self):
        return {"remaining_ms": self.leases[-1].remaining * 1000}

    def await_loss(self):
        self.leases[-1].wait_lost()

    def release(self):
        self.leases.pop().release()

    def detach(self):
        return {"handle": self.leases[-1].detach()}

    def adopt(self, handle):
        return self.push(self.client.adopt(handle))

    def with_lock(self, name=None, names=None, **options):
        with self.client.lock(names or name, **options) as lease:
            self.work(lease)

    def lead(self, name, **options):
        self.client.lead(name, self.work, **options)

    def run_job(self, name, **options):
        return {"result": self.client.run_job(name, self.work, **options)}

    def period(self, **args):
        return protocol.period_reply(**args)

    def once(self, key, cancel_after=None, **options):
        if cancel_after:
            interrupt_after(cancel_after)
        return {"result": self.client.once(key, self.work, **options)}

    def forget(self, key):
        self.client.forget(key)

    def inspect(self, name):
        lock = self.client.inspect(name)
        return protocol.lock_reply(lock.holders, lock.waiters, lock.paused)

    def list_locks(self, **args):
        return protocol.locks_reply(self.client.list_locks(**args))

    def list_jobs(self, **args):
        return protocol.jobs_reply(self.client.list_jobs(**args))

    def leader(self, name):
        return protocol.lock_reply([self.client.leader(name)])

    def force_release(self, **args):
        return {"result": self.client.force_release(**args)}

    def hold(self, name):
        self.client.hold(name)

    def lose(self, name):
        self.client.lose(name)

    def logs(self):
        return {"logs": protocol.recorded(protocol.logs)}

    def events(self):
        return {"events": protocol.recorded(protocol.events)}

    def close(self):
        self.client.close()

    def exit(self):
        sys.exit()


def dispatch(name, op, args):
    if name not in callers:
        callers[name] = Caller(name)
        threading.Thread(target=callers[name].serve, daemon=True).start()
    callers[name].commands.put((op, args))


callers = {None: Caller(None)}
signal.signal(signal.SIGALRM, interrupt_client)
protocol.start_reading(dispatch)
callers[None].serve()
