"""Responses that the daemon never sends, but a proxy or another kind of server may."""

import itertools
import socket
import sys
import threading
from contextlib import contextmanager, suppress

import pytest
from conftest import TIMEOUT

import holdfast
from holdfast._response import MAX_HEAD_SIZE, InvalidResponse, Response, ResponseReader

BODY = b'{"holders":[],"waiters":[]}'
HEAD = b"HTTP/1.1 200 OK\r\ncontent-TYPE: application/json; charset=utf-8\r\n"
LENGTH = b"Content-Length: %d\r\n\r\n" % len(BODY)
PLAIN = HEAD + LENGTH + BODY
CHUNKED = HEAD + b"Transfer-Encoding: chunked\r\n\r\n1\r\n{\r\n%x;a=b\r\n%s\r\n0\r\nA: b\r\n\r\n" % (26, BODY[1:])
INTERIM = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"
UNSOLICITED = b"HTTP/1.1 408 Request Timeout\r\nContent-Length: 1\r\n\r\nx"

# With whether the connection can be used again.
VALID = {
    "plain": (PLAIN, True),
    "chunked": (CHUNKED, True),
    "interim": (INTERIM + PLAIN, True),
    "connection-close": (HEAD + b"Connection: close\r\n" + LENGTH + BODY, False),
    "close-delimited": (HEAD + b"\r\n" + BODY, False),
    "interim-close-delimited": (INTERIM + HEAD + b"\r\n" + BODY, False),
    "http-1.0": (PLAIN.replace(b"1.1", b"1.0"), False),
}
INVALID = {
    "nothing": b"",
    "truncated": PLAIN[:-1],
    "only-interim": INTERIM,
    "not-http": b"-ERR unknown command\r\n",
    "bad-length": HEAD + b"Content-Length: many\r\n\r\n" + BODY,
    "two-lengths": HEAD + b"Content-Length: 1\r\n" + LENGTH + BODY,
    "bad-chunk": HEAD + b"Transfer-Encoding: chunked\r\n\r\nxyz\r\n",
    "upgrade": b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
    "oversized-head": HEAD + b"A: " + b"a" * 3 * MAX_HEAD_SIZE + b"\r\n" + LENGTH + BODY,
    "endless-interim": INTERIM * 4000 + PLAIN,
}


def read(reader, *parts):
    """Return the response in parts, after which the connection ends."""
    reader.reset()
    return next(filter(None, map(reader.feed, [*filter(None, parts), b""])))


@contextmanager
def server(response):
    """Answer one GET request on each connection with response. Yield the URL, and a list of the requests."""
    requests = []

    def serve():
        with suppress(OSError):  # the listener has been shut down
            while True:
                connection, _ = listener.accept()
                with connection, suppress(OSError):
                    requests.append(connection.recv(1 << 16))
                    connection.sendall(response)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        try:
            yield f"holdfast://127.0.0.1:{listener.getsockname()[1]}", requests
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join(TIMEOUT)


@pytest.mark.parametrize("kind", VALID)
def test_response_may_be_split_anywhere(kind):
    data, keep_alive = VALID[kind]
    reader = ResponseReader()
    for index in range(len(data)):
        assert read(reader, data[:index], data[index:]) == Response(200, "application/json", BODY)
        assert reader.keep_alive == keep_alive
        if not keep_alive:
            reader = ResponseReader()


@pytest.mark.parametrize("kind", ["plain", "chunked", "interim"])
def test_response_that_is_truncated_anywhere_is_invalid(kind):
    data, _ = VALID[kind]
    for index in range(len(data)):
        reader = ResponseReader()
        with pytest.raises(InvalidResponse):
            read(reader, data[:index])
        assert not reader.keep_alive


def test_response_without_content_keeps_the_connection():
    reader = ResponseReader()
    read(reader, PLAIN)
    assert read(reader, b"HTTP/1.1 204 No Content\r\n\r\n") == Response(204, "", b"")
    assert reader.keep_alive


def test_body_may_exceed_the_limit_of_the_head():
    chunk = b"a" * MAX_HEAD_SIZE
    head = HEAD + b"Content-Length: %d\r\n\r\n" % (3 * len(chunk))
    assert read(ResponseReader(), head, chunk, chunk, chunk).content == 3 * chunk


@pytest.mark.parametrize("extra", [UNSOLICITED, UNSOLICITED[:5], b"garbage"])
def test_data_after_the_response_only_ends_the_connection(extra):
    reader = ResponseReader()
    assert read(reader, PLAIN + extra) == Response(200, "application/json", BODY)
    assert not reader.keep_alive


@pytest.mark.parametrize("error", [KeyboardInterrupt, TimeoutError])
def test_exception_from_a_signal_handler_passes_through_the_parser(error):
    def interrupt_at(index):
        calls = itertools.count()

        def trace(frame, *_):
            if frame.f_code.co_name.startswith("on_") and next(calls) == index:
                raise error

        return trace

    for index in range(6):  # the beginning, two headers, the end of the head, the body and the end
        reader = ResponseReader()
        sys.settrace(interrupt_at(index))
        try:
            with pytest.raises(error):
                read(reader, PLAIN)
        finally:
            sys.settrace(None)
        assert not reader.keep_alive


def test_invalid_response_is_not_mistaken_for_the_exception_being_handled():
    try:
        raise KeyError
    except KeyError:
        with pytest.raises(InvalidResponse):
            read(ResponseReader(), b"garbage")


@pytest.mark.parametrize("kind", VALID)
def test_client_accepts_response(kind):
    with server(VALID[kind][0]) as (url, _), holdfast.Client(url, timeout=TIMEOUT) as locks:
        assert locks.inspect("job").holders == ()


@pytest.mark.parametrize("kind", INVALID)
def test_invalid_response_is_an_outage(kind):
    with server(INVALID[kind]) as (url, _), holdfast.Client(url, timeout=TIMEOUT) as locks:
        with pytest.raises(holdfast.UnavailableError, match="without a valid response"):
            locks.inspect("job")


def test_rotated_secret_cannot_add_a_header(monkeypatch):
    monkeypatch.setenv("SECRET", "first")
    with server(PLAIN) as (url, requests), holdfast.Client(url + "?password_env=SECRET") as locks:
        monkeypatch.setenv("SECRET", "hunter2\r\nInjected: yes")
        with pytest.raises(holdfast.UnavailableError, match="printable ASCII") as error:
            locks.inspect("job")
    assert "hunter2" not in str(error.value)
    assert not any(requests)
