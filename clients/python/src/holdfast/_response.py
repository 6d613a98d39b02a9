"""HTTP responses. httptools parses them, and this module collects the parts that it reports."""

import sys
from typing import NamedTuple

import httptools

MAX_HEAD_SIZE = 64 << 10  # bytes, including those of interim responses


class Response(NamedTuple):
    status: int
    content_type: str
    content: bytes
    warning: str = ""  # the header Holdfast-Warning


class InvalidResponse(Exception):
    """The peer has sent something other than HTTP, or has closed the connection too soon."""


class ResponseReader:
    """Reads the responses of one connection. The parser calls the methods whose names begin with `on_`."""

    def __init__(self) -> None:
        self._parser = httptools.HttpResponseParser(self)
        self.reset()
        self.keep_alive = True

    def reset(self) -> None:
        """Expect the response to a new request."""
        self.keep_alive = False  # whether the connection can take another request
        self._received = 0
        self._headers: dict[bytes, bytes] = {}
        self._status = 0  # until the head of the final response is complete
        self._content: list[bytes] = []
        self._response: Response | None = None

    def feed(self, data: bytes) -> Response | None:
        """Take the next bytes, or none at the end of the connection. Return the response once it is complete."""
        if not data:
            has_length = b"content-length" in self._headers or b"transfer-encoding" in self._headers
            if has_length or not self._status:
                raise InvalidResponse
            return self._assemble()  # such a body ends with its connection (RFC 9112, section 6.3)

        self._parse(data)
        self._received += len(data)
        if not self._status and self._received > MAX_HEAD_SIZE:
            raise InvalidResponse
        return self._response

    def _parse(self, data: bytes) -> None:
        already_handling = sys.exception()
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            self.keep_alive = False
            # The parser wraps an exception from a signal handler, such as Ctrl-C, that interrupts a callback. If the
            # caller is handling another exception, Python overwrites the context with that, and the request just fails.
            if error.__context__ and error.__context__ is not already_handling:
                raise error.__context__ from None
            if not self._response:
                raise InvalidResponse from None

    def on_message_begin(self) -> None:
        self.keep_alive = False  # in case this message follows the response, and so answers no request
        self._headers = {}

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers[name.lower()] = value

    def on_headers_complete(self) -> None:
        status = self._parser.get_status_code()
        if status >= 200:
            self._status = status

    def on_body(self, data: bytes) -> None:
        self._content.append(data)

    def on_message_complete(self) -> None:
        if self._status and not self._response:
            self._response = self._assemble()
            self.keep_alive = self._parser.should_keep_alive()

    def _assemble(self) -> Response:
        content_type = self._headers.get(b"content-type", b"").decode("latin-1").partition(";")[0]
        warning = self._headers.get(b"holdfast-warning", b"").decode(errors="replace")
        return Response(self._status, content_type.strip(), b"".join(self._content), warning)
