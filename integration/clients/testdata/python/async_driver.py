import asyncio
from contextlib import suppress

import protocol

import holdfast


class Driver:
    async def serve(self):
        while True:
            op, args = protocol.read()  # blocks the event loop, which must not affect renewal
            if op in protocol.RUN_ENDINGS:
                return protocol.end_run(op, args)
            try:
                protocol.write(**await getattr(self, op)(**args) or {})
            except protocol.ERRORS as error:
                protocol.write_error(error)

    async def open(self, **options):
        self.client = holdfast.AsyncClient(**options)

    async def acquire(self, cancel_after=None, **options):
        async with asyncio.timeout(cancel_after):
            self.lease = await self.client.acquire(**options)
        return {"token": str(self.lease.token)}

    async def check(self):
        self.lease.check()

    async def await_loss(self):
        with suppress(asyncio.CancelledError):  # the loss cancels a run
            await self.lease.wait_lost()

    async def release(self):
        await self.lease.release()

    async def once(self, key, **options):
        async def work(lease):
            self.lease = lease
            protocol.write(token=str(lease.token))
            return await self.serve()

        return {"result": await self.client.once(key, work, **options)}

    async def forget(self, **options):
        await self.client.forget(**options)


asyncio.run(Driver().serve())
