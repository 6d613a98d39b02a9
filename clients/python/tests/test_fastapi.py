"""The adapter on the fake client. integration/clients/http_test.go runs it in real servers."""

from __future__ import annotations  # the adapter must resolve an endpoint's annotations in this module

import asyncio
import json

import pytest

import holdfast
from holdfast._call import Call
from holdfast.testing import AsyncFakeClient, FakeClient

pytest.importorskip("fastapi")

from fastapi import APIRouter, Depends, FastAPI, Request, Response
from fastapi.routing import APIRoute
from pydantic import BaseModel

from holdfast.fastapi import IdempotentRouter, current_run

KEY = "0123456789abcdef"


class Order(BaseModel):
    amount: int


def pay(order: Order, request: Request) -> Order:
    assert current_run(request).key == f"http/7/{KEY}"
    assert current_run(request).lease is holdfast.current_lease()
    return order


def application(endpoint=pay, user=lambda: 7, **settings):
    router = IdempotentRouter(AsyncFakeClient(), user=user, **settings)
    router.post("/")(endpoint)
    app = FastAPI()
    app.include_router(router)
    return app


def post(app, amount=5):
    """Return the status, and whether the response is a replay."""
    headers = [(b"idempotency-key", KEY.encode()), (b"content-type", b"application/json")]
    scope = {"type": "http", "method": "POST", "path": "/", "query_string": b"", "headers": headers}
    received, sent = asyncio.Queue(), asyncio.Queue()
    received.put_nowait({"type": "http.request", "body": json.dumps({"amount": amount}).encode()})
    asyncio.run(app(scope, received.get, sent.put))
    start = sent.get_nowait()
    return start["status"], (b"idempotent-replayed", b"true") in start["headers"]


def test_invalid_order_leaves_the_key_unused():
    app = application()
    assert post(app, "many") == (422, False)
    assert post(app) == (200, False)
    assert post(app) == (200, True)


def test_response_that_cannot_be_stored_ends_its_run():
    app = application(lambda: Response(headers={"Link": "a" * (9 << 20)}))
    assert [post(app), post(app)] == [(200, False), (500, False)]


def test_stored_response_that_cannot_be_decoded_is_no_reason_to_retry(monkeypatch):
    set_outcome = Call.set_outcome
    monkeypatch.setattr(
        Call, "set_outcome", lambda call, fields=None, result=None: set_outcome(call, fields, result and b"9" * 5000)
    )
    app = application()
    assert [post(app), post(app)] == [(200, False), (500, False)]


def test_schema_gains_only_the_header():
    operation = application().openapi()["paths"]["/"]["post"]
    assert [parameter["name"] for parameter in operation["parameters"]] == ["idempotency-key"]
    assert "Order" in str(operation["requestBody"])
    assert "Order" in str(operation["responses"]["200"])


def test_unprotected_route_has_no_run():
    app = FastAPI()
    app.post("/")(pay)
    with pytest.raises(LookupError, match="IdempotentRouter"):
        post(app)


@pytest.mark.parametrize("user", [object(), False])
def test_user_must_be_an_id(user):
    with pytest.raises(TypeError, match="invalid user"):
        post(application(user=lambda: user))


def test_mistakes_are_reported_at_startup():
    def stream():
        yield b""

    with pytest.raises(TypeError, match="streams"):
        application(stream)
    with pytest.raises(TypeError, match="AsyncClient"):
        IdempotentRouter(FakeClient(), user=str)
    with pytest.raises(TypeError, match="wait"):
        IdempotentRouter(AsyncFakeClient(), user=str, wait=5)
    with pytest.raises(ValueError, match="retention"):
        IdempotentRouter(AsyncFakeClient(), user=str, retention=-1)


def test_refuses_what_it_would_not_protect():
    router = IdempotentRouter(AsyncFakeClient(), user=str, at_most_once=True)
    with pytest.raises(TypeError, match="make it an IdempotentRouter"):
        router.include_router(APIRouter())
    with pytest.raises(TypeError, match="at_most_once"):
        router.include_router(IdempotentRouter(AsyncFakeClient(), user=str))
    with pytest.raises(TypeError, match="cannot protect"):
        router.add_route("/", pay, methods=["POST"])
    with pytest.raises(TypeError, match="cannot protect"):
        router.mount("/shop", FastAPI())
    with pytest.raises(TypeError, match="cannot protect"):
        IdempotentRouter(AsyncFakeClient(), user=str, routes=[APIRoute("/", pay, methods=["POST"])])


@pytest.mark.parametrize("version", ["0.95.2", "0.107.0"])
def test_refuses_an_old_fastapi(monkeypatch, version):
    monkeypatch.setattr("fastapi.__version__", version)
    with pytest.raises(RuntimeError, match=r"install 0\.108"):
        application()


def test_included_router_keeps_at_most_once():
    child = IdempotentRouter(AsyncFakeClient(), user=lambda: 7, at_most_once=True)
    child.post("/", status_code=502)(pay)
    parent = IdempotentRouter(AsyncFakeClient(), user=lambda: 7)
    parent.include_router(child)
    app = FastAPI()
    app.include_router(parent)
    assert post(app) == (502, False)
    assert post(app) == (500, False)


class CreatedRoute(APIRoute):
    def __init__(self, *args, **settings):
        super().__init__(*args, **settings | {"status_code": 201})


@pytest.mark.parametrize(("assigned", "override"), [(CreatedRoute, None), (APIRoute, CreatedRoute)])
def test_protects_a_route_class_that_is_chosen_later(assigned, override):
    router = IdempotentRouter(AsyncFakeClient(), user=lambda: 7)
    router.route_class = assigned
    router.add_api_route("/", lambda: "paid", methods=["POST"], route_class_override=override)
    app = FastAPI()
    app.include_router(router)
    assert post(app) == (201, False)
    assert post(app) == (201, True)


def test_keeps_the_applications_route_class():
    app = application(route_class=CreatedRoute, tags=["payments"])
    assert post(app) == (201, False)
    assert post(app) == (201, True)


def test_an_endpoint_can_name_a_type_that_is_imported_only_for_checking():
    # This module's future import would turn the annotations into strings.
    source = "def endpoint(order: Order, session: Session = Depends(lambda: None)): return order"
    module = {"Order": Order, "Depends": Depends}
    exec(compile(source, "endpoint.py", "exec", dont_inherit=True), module)
    app = application(module["endpoint"])
    assert [post(app), post(app)] == [(200, False), (200, True)]


@pytest.mark.parametrize(
    ("method", "optional", "required"), [("post", False, True), ("post", True, False), ("put", False, False)]
)
def test_openapi_says_whether_the_key_is_required(method, optional, required):
    router = IdempotentRouter(AsyncFakeClient(), user=lambda: 7, optional=optional)
    getattr(router, method)("/orders")(lambda: None)
    app = FastAPI()
    app.include_router(router)
    [header] = app.openapi()["paths"]["/orders"][method]["parameters"]
    assert (header["name"], header["in"], header["required"]) == ("idempotency-key", "header", required)
