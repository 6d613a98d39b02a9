"""The guide's Celery application, which also sends the tasks that it reads from standard input."""

import json
import os
import sys
import threading

from celery.signals import worker_ready
from shop.tasks import app, locks, start_import

app.task(start_import)  # so that the test can call it, as a view would

with locks.lock(os.environ["LOCK_NAME"] + "/migration"):  # before the pool is forked
    pass


@worker_ready.connect
def start_sending(**_):
    threading.Thread(target=send, daemon=True).start()


def send():
    for line in sys.stdin:
        app.send_task(**json.loads(line))


@app.task(autoretry_for=(Exception,), max_retries=2, default_retry_delay=0.1)
@locks.job("{name}", hold_at_least=300)
def automatic_retries(name):
    raise ConnectionError


@app.task(bind=True)
@locks.job("{name}", hold_at_least=300)
def manual_retry(self, name):
    self.retry(countdown=0)  # another worker may get the retry before this attempt has ended
