"""Support for the Idempotency-Key header in FastAPI."""

import asyncio
import functools
import inspect
from annotationlib import Format
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, NoReturn, cast

import fastapi
from anyio import CancelScope
from fastapi import APIRouter, Depends, Request, Response
from fastapi.concurrency import run_in_threadpool
from fastapi.routing import APIRoute
from starlette.types import Message, Receive, Scope, Send

from ._async import AsyncClient, AsyncLease
from ._idempotency import (
    SAFE_METHODS,
    Exchange,
    IdempotentRun,
    Options,
    Reply,
    check_settings,
    delay_cancellation,
    describe_body,
    describe_form,
    needs_key,
)

__all__ = ["IdempotentRouter", "IdempotentRun", "current_run"]

# Keys in the ASGI scope.
_EXCHANGE = "holdfast.exchange"
_TASKS = "holdfast.tasks"

_Begin = Callable[[], Awaitable[Reply | None]]


class IdempotentRouter(APIRouter):
    """An APIRouter whose endpoints run once per user and Idempotency-Key header.

    A retry passes through validation and all dependencies before it gets the first response. That response is buffered
    until the dependencies with `yield` have ended and it is stored, which in an outage can take as long as in
    Client.once. Background tasks run after that. GET, HEAD, OPTIONS and TRACE requests pass through.

    It can include only other IdempotentRouters, whose endpoints keep their own settings.

    It follows the IETF draft "The Idempotency-Key HTTP Header Field", and answers with RFC 9457 problem details: 400
    for a missing or invalid key, 401 without a user, 409 while the key is running, 422 if it was used for another
    request, and 503 in an outage. A retry runs the endpoint again after a status of 401, 408, 409, 423, 425, 429 or
    5xx. An endpoint is not canceled if its client disconnects or its lease is lost.

    Args:
        client: An AsyncClient, even for endpoints that are not `async def`.
        user: A dependency that returns the caller's ID as a string, an integer or a UUID, or else None.
        optional: Lets POST and PATCH requests without a key pass through, as PUT and DELETE requests always do.
        settings: `ttl`, `retention` and `at_most_once`, as in Client.once, and any other argument of APIRouter.

    Raises:
        TypeError, ValueError: An argument is invalid, or something is added that the router cannot protect: an
            endpoint that is a generator, an ordinary router, a Starlette route or a mounted application.
        RuntimeError: FastAPI is older than 0.108.
    """

    def __init__(
        self, client: AsyncClient, *, user: Callable[..., Any], optional: bool = False, **settings: Any
    ) -> None:
        _check_version()
        options = cast(Options, {name: settings.pop(name) for name in settings.keys() & Options.__optional_keys__})
        check_settings(client, AsyncClient, user, options)
        if settings.get("routes"):
            _refuse("existing routes")
        self._at_most_once = options.get("at_most_once", False)
        self._route_mixin = _route_class(client, user, optional, options)
        super().__init__(**settings)

    def add_api_route(self, path: str, endpoint: Callable[..., Any], **settings: Any) -> None:
        """Like APIRouter.add_api_route, but protect the endpoint, whichever route class the application has chosen."""
        route_class = settings.pop("route_class_override", None) or self.route_class
        if not issubclass(route_class, _RecordingRoute):  # include_router may add a protected route again
            route_class = type("IdempotentRoute", (self._route_mixin, route_class), {})
        super().add_api_route(path, endpoint, route_class_override=route_class, **settings)

    def include_router(self, router: APIRouter, **settings: Any) -> None:
        """Like APIRouter.include_router, but raise TypeError if `router` protects its endpoints less than this one."""
        if not isinstance(router, IdempotentRouter):
            raise TypeError(
                "the included router's endpoints would run on every retry: "
                "make it an IdempotentRouter, or include it in an ordinary router"
            )
        if self._at_most_once and not router._at_most_once:
            raise TypeError("at_most_once would be ignored: set it on the included router too")
        super().include_router(router, **settings)

    def add_route(self, path: str, *args: Any, **kwargs: Any) -> None:
        """Raise TypeError. Use `add_api_route`, or a decorator such as `post`."""
        _refuse(f"the Starlette route {path!r}")

    def mount(self, path: str, *args: Any, **kwargs: Any) -> None:
        """Raise TypeError. Give the other application its own IdempotentRouter."""
        _refuse(f"the application at {path!r}")


def _refuse(what: str) -> NoReturn:
    raise TypeError(f"IdempotentRouter cannot protect {what}: declare each endpoint with a decorator such as post")


def _check_version() -> None:
    """Refuse the versions that end dependencies or handle exceptions outside the route, where it cannot see them."""
    major, minor = fastapi.__version__.split(".")[:2]
    if (int(major), int(minor)) < (0, 108):
        raise RuntimeError(f"FastAPI {fastapi.__version__} is too old for IdempotentRouter: install 0.108 or later")


def _route_class(client: AsyncClient, user: Callable[..., Any], optional: bool, options: Options) -> type[APIRoute]:
    caller = Depends(user)

    async def prepare(request: Request, user_id: Any = caller) -> _Begin:
        idempotency_key = request.headers.get("idempotency-key", "")

        async def begin() -> Reply | None:
            if not needs_key(request.method, idempotency_key, optional):
                return None
            query = request.scope["query_string"].decode("latin-1")
            description = [request.method, request.scope["path"], query, await _describe_content(request)]
            exchange: Exchange = request.scope[_EXCHANGE]
            return await exchange.begin(client, options, user_id, idempotency_key, description)

        return begin

    class IdempotentRoute(_RecordingRoute):
        def __init__(self, path: str, endpoint: Callable[..., Any], **settings: Any) -> None:
            methods = {method.upper() for method in settings.get("methods") or ()}
            if methods - SAFE_METHODS:
                endpoint = _guard(endpoint, prepare)
                is_required = all(needs_key(method, "", optional) for method in methods)
                settings["openapi_extra"] = _document_key(settings.get("openapi_extra") or {}, endpoint, is_required)
            super().__init__(path, endpoint, **settings)

    return IdempotentRoute


def _document_key(extra: dict[str, Any], endpoint: Callable[..., Any], is_required: bool) -> dict[str, Any]:
    """Add the header to a route's OpenAPI operation. As a required parameter, it would get FastAPI's 422 if missing."""
    parameters = extra.get("parameters", [])
    is_documented = any(parameter.get("name", "").lower() == "idempotency-key" for parameter in parameters)
    if is_documented or "idempotency_key" in inspect.signature(endpoint).parameters:
        return extra
    header = {"name": "idempotency-key", "in": "header", "required": is_required, "schema": {"type": "string"}}
    return extra | {"parameters": [*parameters, header]}


def current_run(request: Request) -> IdempotentRun[AsyncLease]:
    """Return the key and the lease of a request. Call it in the endpoint, since dependencies come before the run.

    Raises LookupError if the request has passed through, or its router is not an IdempotentRouter.
    """
    exchange: Exchange | None = request.scope.get(_EXCHANGE)
    if not exchange or not exchange.current:
        raise LookupError(
            "this request has no idempotent run: it needs an Idempotency-Key, and current_run must be called inside "
            "an endpoint of an IdempotentRouter"
        )
    return exchange.current


def _guard(endpoint: Callable[..., Any], prepare: Callable[..., Awaitable[_Begin]]) -> Callable[..., Any]:
    """Begin the run just before the endpoint. A dependency could replay before another has refused the caller."""
    signature = inspect.signature(endpoint, annotation_format=Format.FORWARDREF)
    if "holdfast_begin" in signature.parameters:  # include_router may create a route again
        return endpoint
    with suppress(NameError):  # FastAPI tolerates names that are imported only for type checking
        signature = inspect.signature(endpoint, eval_str=True)
    if inspect.isgeneratorfunction(endpoint) or inspect.isasyncgenfunction(endpoint):
        raise TypeError(f"{endpoint!r} streams its response, which would be buffered: move it to another router")
    unwrapped = inspect.unwrap(endpoint, stop=inspect.iscoroutinefunction)
    is_async = inspect.iscoroutinefunction(unwrapped) or inspect.iscoroutinefunction(unwrapped.__call__)

    @functools.wraps(endpoint)
    async def guarded(holdfast_begin: _Begin, **arguments: Any) -> Any:
        reply = await holdfast_begin()
        if reply:
            return _response(reply)
        if is_async:
            return await endpoint(**arguments)
        # Timeout middleware cannot stop a thread, so the key must stay locked until the thread has ended.
        with CancelScope(shield=True):
            return await delay_cancellation(run_in_threadpool(functools.partial(endpoint, **arguments)))

    extra = inspect.Parameter("holdfast_begin", inspect.Parameter.KEYWORD_ONLY, default=Depends(prepare))
    vars(guarded)["__signature__"] = signature.replace(parameters=[*signature.parameters.values(), extra])
    return guarded


class _RecordingRoute(APIRoute):
    """Withholds a response until the commit, since FastAPI ends a dependency with `yield` only after sending it."""

    def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        handler = super().get_route_handler()

        async def postpone_tasks(request: Request) -> Response:
            response = await handler(request)
            if request.scope[_EXCHANGE].current and response.background:  # they would delay the commit
                request.scope[_TASKS].append(response.background)
                response.background = None
            return response

        return postpone_tasks

    async def handle(self, scope: Scope, receive: Receive, send: Send) -> None:
        exchange = scope[_EXCHANGE] = Exchange()
        scope[_TASKS] = []
        # With this extension, a FileResponse would send the file's path instead of its content.
        scope["extensions"] = dict(scope.get("extensions") or {})
        scope["extensions"].pop("http.response.pathsend", None)
        messages: list[Message] = []

        async def hide_disconnect() -> Message:
            if exchange.current:  # the body has been read, and a disconnect would truncate a StreamingResponse
                await asyncio.Future()
            return await receive()

        async def record(message: Message) -> None:
            if exchange.current:
                messages.append(message)
            else:
                await send(message)

        try:
            await super().handle(scope, hide_disconnect, record)
            if not messages:
                return
            reply = _assemble(messages)
            replacement = await exchange.end(reply)
        finally:
            await exchange.end()
        try:
            await _response(replacement or reply)(scope, receive, send)
        finally:  # even if the client has gone, because its retry will not run them
            for tasks in scope[_TASKS]:
                await tasks()


async def _describe_content(request: Request) -> object:
    try:
        return describe_body(await request.body(), request.headers.get("content-type", ""))
    except RuntimeError:  # the body has been consumed, normally by parsing a form
        content_type = request.headers.get("content-type", "").lower()
        if not content_type.startswith(("multipart/form-data", "application/x-www-form-urlencoded")):
            raise
        form = await request.form()
        return await run_in_threadpool(describe_form, form.multi_items())


def _assemble(messages: list[Message]) -> Reply:
    start = next(message for message in messages if message["type"] == "http.response.start")
    headers = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in start["headers"]]
    return Reply(start["status"], headers, b"".join(message.get("body", b"") for message in messages))


def _response(reply: Reply) -> Response:
    response = Response(reply.body, reply.status)
    response.raw_headers = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in reply.headers]
    return response
