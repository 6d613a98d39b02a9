"""What the Python applications share. ../../http_app_test.go describes what they do."""

import os
from urllib.parse import urlencode
from urllib.request import urlopen

ROUTES = {"default": {}, "at-most-once": {"at_most_once": True}, "optional": {"optional": True}, "short": {"ttl": 5}}


def call(service, **query):
    with urlopen(f"{os.environ['SERVICES_URL']}/{service}?{urlencode(query)}") as response:
        return response.read().decode()


def work(run, upload):
    """Return the action that the test has chosen, and the status and body of the response."""
    query = {"key": run.key, "provider_key": run.provider_key, "interruptions": run.lease.interruptions} if run else {}
    action, status, receipt = call("work", upload=upload, pid=os.getpid(), **query).split()
    return action, int(status), b"\x00\xff" + receipt.encode()


def broken_stream(body):
    yield body
    raise OSError("the stream broke")


def with_headers(response):
    response.headers["Content-Type"] = "image/png"
    response.headers["Location"] = "/payments/7"
    response.set_cookie("a", "1")
    response.set_cookie("b", "2")
    return response
