import json
import os
import threading
import time
from contextlib import suppress
from http.client import HTTPException
from urllib.request import Request, urlopen

DAEMON = os.environ.get("HOLDFAST_HTTP_URL", "http://127.0.0.1:4653")


def post(path, **body):
    request = Request(DAEMON + path, json.dumps(body).encode(), {"Content-Type": "application/json"})
    with urlopen(request, timeout=body.get("wait_ms", 0) / 1000 + 5) as response:
        return json.loads(response.read() or "null")


class Lock:
    """A lease that is renewed in the background. Entering raises HTTPError 423 if the lock stays busy."""

    def __init__(self, name, ttl_ms=30_000, wait_ms=30_000):
        self.name, self.ttl_ms, self.wait_ms = name, ttl_ms, wait_ms

    def __enter__(self):
        self._confirm("/v1/acquire", name=self.name, ttl_ms=self.ttl_ms, wait_ms=self.wait_ms)
        self._ended = threading.Event()
        threading.Thread(target=self._renew, daemon=True).start()
        return self

    def __exit__(self, *exception):
        self._ended.set()
        with suppress(OSError, HTTPException):  # the lease expires anyway
            post("/v1/release", id=self._id)

    def valid(self):
        return not self._ended.is_set() and time.monotonic() < self._deadline

    def _confirm(self, path, **body):
        sent = time.monotonic()
        lease = post(path, **body)
        self._id, self.token = lease["id"], int(lease["token"])
        self._deadline = sent + (lease["waited_ms"] + lease["ttl_ms"]) / 1000

    def _renew(self):
        # Attempts become more frequent as the deadline approaches.
        while not self._ended.wait(max((self._deadline - time.monotonic()) / 3, 0.1)) and self.valid():
            try:
                self._confirm("/v1/renew", id=self._id)
            except (OSError, HTTPException) as error:
                if getattr(error, "code", None) == 410:
                    self._ended.set()


if __name__ == "__main__":
    with Lock("orders/42") as lock:
        if lock.valid():  # check before every side effect
            print("working with fencing token", lock.token)
