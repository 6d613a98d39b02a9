"""A WSGI application for ../../files_test.go. Each request adds 1 to a file under a lock."""

import os
import time
from pathlib import Path

import holdfast

locks = holdfast.Client()
locks.inspect("counter")  # with --preload, the master has a helper process before it forks
counter = Path("counter")


def app(environ, start_response):
    first = locks.once("first", lambda lease: os.getpid(), wait=60)
    with locks.lock("counter", wait=60):
        count = int(counter.read_text())
        time.sleep(0.001)
        counter.write_text(str(count + 1))
    start_response("200 OK", [])
    return [f"{os.getpid()} {first}".encode()]
