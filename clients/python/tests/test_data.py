"""Data that the client cannot send or read fails only its own call, and never the helper process."""

import asyncio
import inspect
import math

import pytest

import holdfast
from holdfast._call import Call
from holdfast.testing import AsyncFakeClient, FakeClient

SURROGATES = ["a\ud800", "a\udc80", "\ud83d\ude00"]  # in JSON, the last would be the same as an emoji
SEPARATORS = "a\u2028b\u2029c"


class Blocking:
    """Gives either kind of client blocking methods."""

    def __init__(self, client):
        self.client = client

    def __getattr__(self, name):
        def call(*args, **kwargs):
            result = getattr(self.client, name)(*args, **kwargs)
            return asyncio.run(result) if inspect.iscoroutine(result) else result

        return call


@pytest.fixture(autouse=True)
def bystander():
    """Check that another client's lease outlasts the test."""
    locks = FakeClient()
    with locks.lock("bystander"):
        yield
        assert locks.inspect("bystander").holders


@pytest.fixture(params=[FakeClient, AsyncFakeClient])
def fake(request):
    return request.param


@pytest.fixture
def locks(fake):
    return Blocking(fake())


def must_not_run(lease):
    pytest.fail("ran")


def nested(depth):
    value = []
    for _ in range(depth - 1):
        value = [value]
    return value


def replace_results(monkeypatch, encoded):
    """Make `once` send the given JSON, as another language or version of Python could."""
    set_outcome = Call.set_outcome
    monkeypatch.setattr(
        Call, "set_outcome", lambda call, fields=None, result=None: set_outcome(call, fields, result and encoded)
    )


def expect_unencodable(locks, function):
    with pytest.raises(holdfast.ConflictError) as raised:
        locks.once("key", function, wait=0)
    assert raised.value.code == "unencodable"


@pytest.mark.parametrize(
    "result", [nested(10_001), 10**5000, math.nan, "\ud800"], ids=["deep", "digits", "nan", "surrogate"]
)
def test_result_that_cannot_be_encoded(locks, result):
    expect_unencodable(locks, lambda _: result)
    expect_unencodable(locks, must_not_run)


def test_result_that_is_too_deep_for_the_helper(locks, monkeypatch):
    replace_results(monkeypatch, b"[" * 10_001 + b"]" * 10_001)
    expect_unencodable(locks, lambda _: None)
    expect_unencodable(locks, must_not_run)


def test_stored_number_that_cannot_be_decoded(locks, monkeypatch):
    replace_results(monkeypatch, b"9" * 5000)
    locks.once("key", lambda _: None)
    expect_unencodable(locks, must_not_run)


def test_stored_result_that_is_too_deep_to_decode(locks, monkeypatch):
    replace_results(monkeypatch, b"[" * 9000 + b"]" * 9000)
    locks.once("key", lambda _: None)
    try:
        assert locks.once("key", must_not_run)  # newer versions of Python can decode it
    except holdfast.ConflictError as error:
        assert error.code == "unencodable"


def test_text_that_looks_like_the_protocol(locks):
    name = SEPARATORS + ',"result":'
    result = {"text": name + "\n\r\x0b\x0c\x1c\x85\x00", "result": {"a": 1, "result": 2}}
    for function in lambda _: result, must_not_run:
        assert locks.once(name, function) == result
    assert locks.acquire(name, label=name).name == name
    assert locks.inspect(name).holders
    with pytest.raises(holdfast.HoldfastError, match="invalid"):
        locks.acquire("a\nb")


@pytest.mark.parametrize("text", SURROGATES, ids=ascii)
def test_surrogates_are_refused_in_what_identifies_something(locks, fake, text):
    for call in (
        lambda: locks.acquire(text),
        lambda: locks.acquire_all(["a", text]),
        lambda: locks.acquire("a", label=text),
        lambda: locks.once(text, must_not_run),
        lambda: locks.run_job(text, must_not_run, hold_at_least=60),
        lambda: locks.lead(text, must_not_run),
        lambda: locks.forget(text),
        lambda: locks.inspect(text),
        lambda: locks.force_release("a", text, reason="test"),
        lambda: locks.adopt(text),
        lambda: fake(prefix=text),
    ):
        with pytest.raises(ValueError, match=r"invalid \w+.*surrogate"):
            call()


@pytest.mark.parametrize("reason", [*SURROGATES, SEPARATORS], ids=ascii)
def test_any_text_is_a_reason(locks, reason):
    locks.acquire("a")
    assert locks.force_release("a", reason=reason) == 1


@pytest.mark.parametrize(
    "value",
    [math.nan, -math.inf, 1e308, 10**400, 10**5000, [math.nan]],
    ids=["nan", "-inf", "1e308", "1e400", "1e5000", "list"],
)
def test_numbers_that_no_option_can_take(locks, value):
    calls = [
        lambda: locks.force_release("a", value, reason="test"),
        lambda: locks.force_release("a", reason=value),
        lambda: holdfast.Client(timeout=value),
        lambda: locks.once("key", must_not_run, retention=value),
        lambda: locks.run_job("job", must_not_run, hold_at_least=60, expect=value),
        lambda: locks.run_job("job", must_not_run, once_per=value),
    ]
    for option in "wait", "ttl", "hold_at_least", "hold_at_most", "limit", "label":
        calls.append(lambda option=option: locks.acquire("a", **{option: value}))
    for call in calls:
        with pytest.raises((TypeError, ValueError, holdfast.HoldfastError)):
            call()


class UnprintableError(Exception):
    def __str__(self):
        raise ZeroDivisionError


@pytest.mark.parametrize(
    "error",
    [UnprintableError(), OSError(SURROGATES[0] + SEPARATORS + "\n"), OSError("x" * (20 << 20))],
    ids=["unprintable", "surrogate", "huge"],
)
def test_any_error_propagates_and_frees_its_lock(locks, error):
    def fail(_):
        raise error

    def run_job(function):
        return locks.run_job("job", function, once_per="month", wait=0)

    for run in run_job, lambda function: locks.once("key", function, wait=0):
        with pytest.raises(type(error)):
            run(fail)
        assert run(lambda _: True)
    with pytest.raises(holdfast.ConflictError):
        locks.once("other", lambda _: object(), json_default=fail)
