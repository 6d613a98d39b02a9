"""Locks and Django's transactions. integration/clients also runs this file on the oldest and the newest Django."""

# ruff: noqa: E402

import io
import unittest
from unittest.mock import Mock

import pytest
from conftest import set_up_django

from holdfast.testing import FakeClient

set_up_django()

from django.core.exceptions import ImproperlyConfigured
from django.db import connections, transaction
from django.http import HttpResponse
from django.test import Client, override_settings
from django.test import TestCase as DjangoTestCase
from django.urls import path

from holdfast.django import idempotent

urlpatterns = []


@pytest.fixture
def locks():
    with FakeClient() as client, override_settings(ROOT_URLCONF=__name__):
        yield client
    connections.close_all()


@pytest.fixture
def atomic_requests(monkeypatch):
    monkeypatch.setitem(connections.settings["default"], "ATOMIC_REQUESTS", True)


def post(view):
    urlpatterns[:] = [path("", view)]
    return Client(headers={"Idempotency-Key": "0123456789abcdef"}).post("/").status_code


def in_block(locks, work, **options):
    with locks.lock(["a", "b"], **options):
        work()


def with_lease(lease, work):
    work()
    lease.release()


CALLS = {
    "block": in_block,
    "read lock": lambda locks, work, **options: in_block(locks, work, shared=True, **options),
    "limit of one": lambda locks, work, **options: in_block(locks, work, limit=1, **options),
    "first entry": lambda locks, work, **options: in_block(locks, work, reentrant=True, **options),
    "decorator": lambda locks, work, **options: locks.lock("a", **options)(work)(),
    "acquire": lambda locks, work, **options: with_lease(locks.acquire("a", **options), work),
    "try_acquire": lambda locks, work, **options: with_lease(locks.try_acquire("a", **options), work),
    "acquire_all": lambda locks, work, **options: with_lease(locks.acquire_all(["a", "b"], **options), work),
    "once": lambda locks, work, **options: locks.once("a", work, **options),
    "lead": lambda locks, work, **options: locks.lead("a", work, **options),
    "job": lambda locks, work, **options: locks.job("a", hold_at_least=300, **options)(work)(),
    "periodic job": lambda locks, work, **options: locks.run_job("a", work, once_per="day", **options),
}


@pytest.mark.parametrize("database", ["default", "other"])
@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_call_in_a_transaction_is_refused_unless_it_opts_out(locks, call, database):
    calls = []

    def work(*_):
        calls.append("work")

    with transaction.atomic(using=database):
        with pytest.raises(RuntimeError, match=f"'{database}'.*non_atomic_requests.*in_transaction=True"):
            call(locks, work)
        assert not calls
        assert not locks.list_locks().locks

        call(locks, work, in_transaction=True)
        assert calls == ["work"]


def test_adopting_in_a_transaction_is_refused_unless_it_opts_out(locks):
    handle = locks.acquire("a").detach()
    with transaction.atomic():
        with pytest.raises(RuntimeError, match="in_transaction=True") as refusal:
            locks.adopt(handle)
        assert handle not in str(refusal.value)
        locks.adopt(handle, in_transaction=True).release()


def test_lock_around_the_transaction_can_be_reentered(locks):
    with locks.lock("a") as outer, transaction.atomic():
        with locks.lock("a", reentrant=True) as inner:
            assert inner.token == outer.token
        with pytest.raises(RuntimeError, match="lock 'b'"), locks.lock(["a", "b"], reentrant=True):
            pass


def test_connection_without_autocommit_is_refused_unless_it_opts_out(locks):
    transaction.set_autocommit(False, using="other")
    try:
        with pytest.raises(RuntimeError, match="autocommit is off on database 'other'"):
            locks.acquire("a")
        locks.acquire("a", in_transaction=True).release()
    finally:
        transaction.set_autocommit(True, using="other")
    locks.acquire("a").release()


def test_semaphore_is_allowed(locks):
    with transaction.atomic(), locks.lock("pool", limit=3) as lease:
        assert lease.valid


def test_callback_after_the_commit_is_allowed(locks):
    work = Mock(return_value=None)
    with transaction.atomic():
        transaction.on_commit(lambda: locks.once("a", work))
    work.assert_called_once()


def test_only_the_transaction_of_a_test_case_is_ignored(locks):
    class Case(DjangoTestCase):
        databases = frozenset({"default", "other"})

        @classmethod
        def setUpTestData(cls):
            locks.once("fixture", lambda lease: None)

        def test(self):
            self.assertEqual(locks.once("a", lambda lease: 7), 7)
            with transaction.atomic(), self.assertRaisesRegex(RuntimeError, "in_transaction"):
                locks.once("b", lambda lease: 7)

    output = io.StringIO()
    result = unittest.TextTestRunner(output).run(unittest.defaultTestLoader.loadTestsFromTestCase(Case))
    assert (result.testsRun, result.wasSuccessful()) == (1, True), output.getvalue()


def test_locked_view_needs_the_remedy_under_atomic_requests(locks, atomic_requests):
    view = locks.lock("stock")(lambda request: HttpResponse())
    with pytest.raises(RuntimeError, match="non_atomic_requests"):
        post(view)
    assert post(transaction.non_atomic_requests(view)) == 200


def test_idempotent_view_works_under_atomic_requests(locks, atomic_requests):
    protect = idempotent(locks, user=lambda request: 7)

    def buy(request):
        with locks.lock("stock"), transaction.atomic():
            return HttpResponse(status=201)

    with pytest.raises(RuntimeError, match="lock 'stock'"):
        post(protect(buy))
    assert post(protect(transaction.non_atomic_requests(buy))) == 201
    locks.reset()
    assert post(protect(lambda request: HttpResponse())) == 200


def atomic_middleware(get_response):
    return lambda request: transaction.atomic(get_response)(request)


def test_idempotent_view_is_refused_if_earlier_middleware_commits(locks):
    handler = Mock(return_value=HttpResponse())
    view = idempotent(locks, user=lambda request: 7)(lambda request: handler())
    middleware = [f"{__name__}.atomic_middleware", "holdfast.django.IdempotencyMiddleware"]
    with override_settings(MIDDLEWARE=middleware):
        with pytest.raises(ImproperlyConfigured, match="before the middleware that begins"):
            post(view)
        handler.assert_not_called()
        assert post(lambda request: HttpResponse()) == 200
    with override_settings(MIDDLEWARE=middleware[::-1]):
        assert post(view) == 200
