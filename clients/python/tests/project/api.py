import asyncio
import os
from typing import Annotated

from fastapi import Depends, FastAPI, Response

import holdfast

NAME = os.environ["LOCK_NAME"]
app = FastAPI()
locks = holdfast.Client()
async_locks = holdfast.AsyncClient()
exclusive = locks.lock(NAME, wait=30)
semaphore = locks.lock(NAME + "/semaphore", limit=3, wait=30)


def with_block():
    """FastAPI may run the two halves on different threads, and each in a new context."""
    with exclusive as lease:
        yield lease


def with_permit():
    with semaphore as lease:
        yield lease


def with_lease():
    lease = locks.acquire(NAME, wait=30)
    try:
        yield lease
    finally:
        lease.release()


async def with_async_block():
    async with async_locks.lock(NAME, wait=30, ttl=10) as lease:
        yield lease


def add_route(dependency):
    @app.get("/" + dependency.__name__)
    async def route(lease: Annotated[holdfast.BaseLease, Depends(dependency)]):
        await asyncio.sleep(0.01)
        lease.check()
        return lease.token


for each in with_block, with_permit, with_lease, with_async_block:
    add_route(each)


@app.get("/hang", dependencies=[Depends(with_async_block)])
async def hang():
    await asyncio.Future()


@app.get("/blocking")
async def blocking():
    with exclusive:
        await asyncio.sleep(0.01)


@app.exception_handler(holdfast.LockLostError)
@app.exception_handler(RuntimeError)
def report(request, error):
    return Response(f"{type(error).__name__}: {error}", status_code=500)
