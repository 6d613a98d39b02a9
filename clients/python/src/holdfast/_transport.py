"""HTTP requests and failover. The protocol is described in docs/daemon/http-api.md."""

import asyncio
import json
import random
from collections.abc import Awaitable, Callable, Sequence
from io import BytesIO
from ssl import SSLContext
from typing import Any, TypeVar
from urllib.parse import urlsplit

import aiohttp

from ._errors import ConflictError, HeldError, HoldfastError, LostError, UnavailableError
from ._runtime import now, session

T = TypeVar("T")
Json = dict[str, Any]

# Even a single URL is retried, because it may be a load balancer that picks another daemon next time.
MIN_ATTEMPTS = 3


class Transport:
    def __init__(self, urls: Sequence[str], access_token: str | None, ssl: SSLContext | None, timeout: float) -> None:
        if not urls:
            raise ValueError("the list of URLs is empty: pass at least one daemon")
        self.timeout = timeout
        self._urls = [_base_url(url) for url in urls]
        self._current = 0
        self._ssl = ssl
        self._headers = {"Content-Type": "application/json"}
        if access_token:
            self._headers["Authorization"] = f"Bearer {access_token.strip()}"

    async def call(self, path: str, body: Json, timeout: float | None = None) -> Json:
        """Send a request, with failover."""
        return await self.failover(lambda url: self.post(url + path, body, timeout or self.timeout))

    async def failover(self, attempt: Callable[[str], Awaitable[T]]) -> T:
        """Call attempt with one daemon's URL after another for as long as it raises UnavailableError."""
        start, index, attempts = now(), self._current, 0
        while True:
            try:
                return await attempt(self._urls[index])
            except UnavailableError:
                failed, index = index, (index + 1) % len(self._urls)
                if self._current == failed:
                    self._current = index
                attempts += 1
                if attempts >= len(self._urls) and (attempts >= MIN_ATTEMPTS or now() - start >= self.timeout):
                    raise

    async def post(self, url: str, body: Json, timeout: float) -> Json:
        """Make a single attempt at a request."""
        try:
            async with (
                asyncio.timeout(timeout),
                session().post(
                    url, data=BytesIO(encode(body)), headers=self._headers, ssl=self._ssl or True, allow_redirects=False
                ) as response,
            ):
                content = await response.read()
        except TimeoutError:
            raise UnavailableError(f"no response from {url} within {timeout:.1f} seconds") from None
        except (aiohttp.ClientError, OSError) as error:
            raise UnavailableError(f"{url}: {error}") from error
        return _decode(url, response, content)


def _base_url(url: str) -> str:
    parts = urlsplit(url)
    if "@" in url:
        raise ValueError("invalid URL: pass the secret as access_token, not in the URL")
    if parts.scheme not in ("http", "https") or not parts.hostname or "," in url or parts.query or parts.port == 0:
        raise ValueError(f"invalid URL {url!r}: expected one such as 'http://127.0.0.1:4653', or a list of them")
    return url.rstrip("/")


def encode(value: object) -> bytes:
    return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()


def _decode(url: str, response: aiohttp.ClientResponse, content: bytes) -> Json:
    status = response.status
    if status == 204:
        return {}
    try:
        body = json.loads(content)
    except ValueError:
        body = None
    if isinstance(body, dict) and status == 200:
        return body

    from_daemon = isinstance(body, dict) and response.content_type == "application/problem+json"
    message = f"{url} responded with status {status}"
    if from_daemon:
        message = body.get("detail", message)
    if status in (408, 421, 429, 502, 503, 504) or (status >= 500 and not from_daemon):
        raise UnavailableError(message, status, paused=from_daemon and body.get("code") == "paused")
    if not from_daemon:
        raise HoldfastError(f"{message}; check that the URL points to holdfastd", status)
    match status:
        case 409:
            raise ConflictError(message, status, body.get("code", ""))
        case 410:
            raise LostError(message, status)
        case 423:
            raise HeldError(message, status, body.get("holder"))
    raise HoldfastError(message, status)


def may_have_taken_effect(error: UnavailableError) -> bool:
    return error.status not in (408, 421, 429) and not isinstance(error.__cause__, aiohttp.ClientConnectorError)


async def back_off(deadline: float) -> None:
    """Pause before a retry, for at most half of the time until the deadline."""
    await asyncio.sleep(min(random.uniform(0.1, 0.5), max((deadline - now()) / 2, 0.01)))
