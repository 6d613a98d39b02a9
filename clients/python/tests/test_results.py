"""The results and payloads of `once` that need converting."""

import asyncio
import datetime
import decimal
import uuid
from http import HTTPStatus

import pytest
from conftest import require_modules, require_results

import holdfast
from holdfast.testing import AsyncFakeClient, FakeClient

ORDER = {"id": uuid.UUID(int=7), "day": datetime.date(2026, 1, 2), "price": decimal.Decimal("1.50")}
STORED_ORDER = {"id": "00000000-0000-0000-0000-000000000007", "day": "2026-01-02", "price": "1.50"}


def must_not_run(lease):
    pytest.fail("ran twice")


def test_djangos_encoder(locks, stored):
    require_modules("django")
    require_results()
    from django.core.serializers.json import DjangoJSONEncoder

    assert locks.once(stored.key, lambda _: (ORDER,), json_default=DjangoJSONEncoder().default) == [STORED_ORDER]
    assert locks.once(stored.key, must_not_run) == [STORED_ORDER]
    for invalid in DjangoJSONEncoder, DjangoJSONEncoder():
        with pytest.raises(TypeError, match="json_default"):
            locks.once("other", must_not_run, json_default=invalid)


def test_fastapis_encoder():
    require_modules("fastapi")
    from fastapi.encoders import jsonable_encoder
    from pydantic import BaseModel

    class Order(BaseModel):
        id: uuid.UUID
        day: datetime.date
        price: decimal.Decimal

    async def work(lease):
        return Order(**ORDER)

    locks = AsyncFakeClient()
    for function in work, must_not_run:
        assert asyncio.run(locks.once("key", function, json_default=jsonable_encoder)) == STORED_ORDER


def test_keys_from_the_encoder_must_be_strings():
    with pytest.raises(holdfast.ConflictError, match="convert it to a string"):
        FakeClient().once("key", lambda _: {7}, json_default=dict.fromkeys)


def test_error_names_the_remedy():
    with pytest.raises(holdfast.ConflictError, match=r"UUID.*pass json_default"):
        FakeClient().once("key", lambda _: ORDER)


@pytest.mark.parametrize("error", [KeyError, StopIteration, holdfast.NoEffectError, KeyboardInterrupt])
def test_encoder_that_raises_does_not_repeat_the_work(error):
    def encoder(value):
        raise error

    locks = FakeClient()
    with pytest.raises(holdfast.ConflictError if issubclass(error, Exception) else error):
        locks.once("key", lambda _: ORDER, json_default=encoder)
    with pytest.raises(holdfast.ConflictError) as raised:
        locks.once("key", must_not_run)
    assert raised.value.code == "unencodable"


def test_payload_of_another_type_names_the_remedy():
    locks = FakeClient()
    with pytest.raises(TypeError, match=r"payload of type dict.*sort_keys=True"):
        locks.once("key", must_not_run, payload={"amount": 500})
    locks.once("key", lambda _: None, payload="a")
    for same in b"a", bytearray(b"a"), memoryview(b"a"):
        locks.once("key", must_not_run, payload=same)


@pytest.mark.parametrize(
    "result",
    [
        {7: "paid"},
        [({"by_id": {1: "a", "1": "b"}},)],
        {None: 1},
        {1},
        b"x",
        float("nan"),
        "\ud800",
        KeyError(),
        iter([]),
    ],
)
def test_result_that_json_cannot_keep_counts_as_done(result):
    locks = FakeClient()
    for work in (lambda _: result), must_not_run:
        with pytest.raises(holdfast.ConflictError) as raised:
            locks.once("key", work)
        assert raised.value.code == "unencodable"


@pytest.mark.parametrize("result", [2**80 + 1, 0.1, -0.0, "\0\u2028", {"7": [None, True, {}]}, HTTPStatus.OK])
def test_result_that_json_keeps_is_replayed(result):
    locks = FakeClient()
    assert locks.once("key", lambda _: result) == locks.once("key", must_not_run) == result
