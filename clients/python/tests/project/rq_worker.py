"""Runs three jobs under RQ, which forks for each of them, and prints how they have ended."""

import os
import time

from redis import Redis
from rq import Queue, Worker
from shop.locks import locks

NAME = os.environ["LOCK_NAME"]


@locks.lock(NAME, wait=0, ttl=3600)
def work(seconds):
    time.sleep(seconds)


if __name__ == "__main__":
    queue = Queue(NAME, connection=Redis.from_url(os.environ["HOLDFAST_TEST_BROKER_URL"]))
    timeouts = {0: 60, 3600: 2}
    jobs = [queue.enqueue("rq_worker.work", seconds, job_timeout=timeouts[seconds]) for seconds in (0, 3600, 0)]
    with locks.lock(NAME + "/worker"):  # which its forks must leave alone
        Worker([queue], connection=queue.connection).work(burst=True)
    print(*(job.get_status().value for job in jobs))
