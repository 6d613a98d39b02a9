import asyncio
import contextvars
import functools
import time
from contextlib import suppress

import protocol

import holdfast
from holdfast.testing import AsyncFakeClient


async def despite_signal(wait):
    """Await wait(), and again if the client cancels the enclosing block: a block serves commands until it is ended."""
    while True:
        with suppress(asyncio.CancelledError):
            return await wait()


class Caller:
    client = None

    def __init__(self, name):
        self.name = name
        self.commands = asyncio.Queue()
        self.leases = []
        self.task = asyncio.create_task(self.serve(), context=contextvars.Context())

    async def serve(self):
        while True:
            op, args = await despite_signal(self.commands.get)
            if op in protocol.BLOCK_ENDINGS:
                return protocol.end_block(op, args)
            if op == "exit":
                return None
            await despite_signal(functools.partial(asyncio.sleep, 0))  # absorbs a cancellation that is on its way
            if op == "block":
                protocol.write(self.name, {})
                time.sleep(args["for"])
                continue
            try:
                reply = await getattr(self, op)(**args) or {}
            except protocol.ERRORS as error:
                reply = protocol.error_reply(error)
            protocol.write(self.name, reply)

    async def work(self, lease):
        outer = self.leases.copy()
        protocol.write(self.name, self.push(lease))
        try:
            return await self.serve()
        finally:
            self.leases = outer

    def push(self, lease):
        self.leases.append(lease)
        return protocol.lease_reply(lease)

    async def open(self, **options):
        Caller.client = protocol.open_client(holdfast.AsyncClient, AsyncFakeClient, **options)

    async def acquire(self, name=None, names=None, cancel_after=None, **options):
        async with asyncio.timeout(cancel_after):
            if names:
                return self.push(await self.client.acquire_all(names, **options))
            return self.push(await self.client.acquire(name, **options))

    async def try_acquire(self, **options):
        lease = await self.client.try_acquire(**options)
        return lease and self.push(lease)

    async def check(self):
        self.leases[-1].check()

    async def remaining(self):
        return {"remaining_ms": self.leases[-1].remaining * 1000}

    async def await_loss(self):
        await despite_signal(self.leases[-1].wait_lost)

    async def release(self):
        await self.leases.pop().release()

    async def detach(self):
        return {"handle": await self.leases[-1].detach()}

    async def adopt(self, handle):
        return self.push(await self.client.adopt(handle))

    async def with_lock(self, name=None, names=None, **options):
        async with self.client.lock(names or name, **options) as lease:
            await self.work(lease)

    async def lead(self, name, **options):
        await self.client.lead(name, self.work, **options)

    async def run_job(self, name, **options):
        return {"result": await self.client.run_job(name, self.work, **options)}

    async def period(self, **args):
        return protocol.period_reply(**args)

    async def once(self, key, cancel_after=None, **options):
        async def work(lease):
            timeout.reschedule(None)
            return await self.work(lease)

        async with asyncio.timeout(cancel_after) as timeout:
            return {"result": await self.client.once(key, work, **options)}

    async def forget(self, key):
        await self.client.forget(key)

    async def inspect(self, name):
        lock = await self.client.inspect(name)
        return protocol.lock_reply(lock.holders, lock.waiters, lock.paused)

    async def list_locks(self, **args):
        return protocol.locks_reply(await self.client.list_locks(**args))

    async def list_jobs(self, **args):
        return protocol.jobs_reply(await self.client.list_jobs(**args))

    async def leader(self, name):
        return protocol.lock_reply([await self.client.leader(name)])

    async def force_release(self, **args):
        return {"result": await self.client.force_release(**args)}

    async def hold(self, name):
        self.client.hold(name)

    async def lose(self, name):
        self.client.lose(name)

    async def logs(self):
        return {"logs": protocol.recorded(protocol.logs)}

    async def events(self):
        return {"events": protocol.recorded(protocol.events)}

    async def close(self):
        closing = asyncio.create_task(self.client.close())  # it cancels the block that calls it
        await despite_signal(lambda: asyncio.shield(closing))


async def main():
    callers = {None: Caller(None)}

    def dispatch(name, op, args):
        if name not in callers:
            callers[name] = Caller(name)
        callers[name].commands.put_nowait((op, args))

    protocol.start_reading(functools.partial(asyncio.get_running_loop().call_soon_threadsafe, dispatch))
    await callers[None].task


# asyncio.run would wait forever for the other callers, which ignore cancellation.
asyncio.new_event_loop().run_until_complete(main())
