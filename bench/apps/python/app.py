"""The Python application of the benchmarks, with threads or asyncio. ../README.md describes its input and output."""

import asyncio
import platform
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import filelock
import redis
import redis.asyncio
import redis_lock

import holdfast

TTL = 30

interface, library, url, retry_ms = sys.argv[1:]
polling = {"sleep": int(retry_ms) / 1000} if int(retry_ms) else {}


def open_library():
    """Returns a function from a name to a context manager that holds the lock."""
    match interface, library:
        case "threads", "holdfast":
            return holdfast.Client(url).lock
        case "asyncio", "holdfast":
            return holdfast.AsyncClient(url).lock
        case "threads", "redis-py":
            client = redis.Redis.from_url(url)
            return lambda name: client.lock(name, timeout=TTL, **polling)
        case "asyncio", "redis-py":
            client = redis.asyncio.Redis.from_url(url)
            return lambda name: client.lock(name, timeout=TTL, **polling)
        case "threads", "python-redis-lock":
            client = redis.Redis.from_url(url)
            return lambda name: redis_lock.Lock(client, name, expire=TTL, auto_renewal=True)
        case "threads", "filelock":
            directory = url.removeprefix("file://")
            return lambda name: filelock.FileLock(f"{directory}/{name}.lock")
    sys.exit(f"unknown library {library} for {interface}")


class Tally:
    """What one caller has seen."""

    def __init__(self, end):
        self.end = end
        self.grants = 0
        self.longest_wait = 0

    def granted(self, requested):
        now = time.monotonic()
        self.grants += now < self.end
        self.longest_wait = max(self.longest_wait, min(now, self.end) - requested)


def call(lock, name, end, work):
    tally = Tally(end)
    while (requested := time.monotonic()) < end:
        with lock(name):
            tally.granted(requested)
            if work:
                time.sleep(work)
        if work:
            time.sleep(work)
    return tally


async def call_async(lock, name, end, work):
    tally = Tally(end)
    while (requested := time.monotonic()) < end:
        async with lock(name):
            tally.granted(requested)
            if work:
                await asyncio.sleep(work)
        if work:
            await asyncio.sleep(work)
    return tally


async def gather(calls):
    return await asyncio.gather(*calls)


def main():
    lock = open_library()
    print("Python", platform.python_version(), flush=True)
    with asyncio.Runner() as runner:
        for line in sys.stdin:
            duration_ms, work_ms, *names = line.split()
            end = time.monotonic() + int(duration_ms) / 1000
            work = int(work_ms) / 1000
            if interface == "asyncio":
                tallies = runner.run(gather(call_async(lock, name, end, work) for name in names))
            else:
                with ThreadPoolExecutor(len(names)) as threads:
                    futures = [threads.submit(call, lock, name, end, work) for name in names]
                tallies = [future.result() for future in futures]
            print(sum(t.grants for t in tallies), 1000 * max(t.longest_wait for t in tallies), flush=True)


main()
