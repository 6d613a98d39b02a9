"""Batches of renewals, on an in-memory daemon. The leases have the default TTL, and the tests advance the clock."""

import json
import threading
import time

import pytest

from holdfast import _background, _hold, _lease, _transport
from holdfast._io import now
from holdfast._response import Response
from holdfast.testing import FakeClient


class Renewals:
    """Records the renewals of a fake client, and lets `edit` delay or change each response to a batch."""

    def __init__(self, monkeypatch):
        self.client = FakeClient()
        self.sizes = []  # of the requests
        self.edit = lambda response: None
        self._time = now()
        for module in _background, _hold, _lease, _transport:
            monkeypatch.setattr(module, "now", lambda: self._time)
        self._serve = self.client._daemon.request
        self.client._daemon.request = self._request

    async def _request(self, budget, endpoint, path, body, *, urgent):
        response = await self._serve(budget, endpoint, path, body, urgent=urgent)
        if path == "/v1/renew":
            self.sizes.append(1)
        if path != "/v1/renew-many":
            return response
        edit = self.edit
        fields = json.loads(response.content)
        self.sizes.append(len(fields["locks"]))
        edit(fields)
        return Response(200, "application/json", json.dumps(fields).encode())

    def acquire(self, count, prefix=""):
        return [self.client.acquire(f"{prefix}{n}") for n in range(count)]

    def advance(self, seconds, expected_sizes, unanswered=0):
        """Advance the clock, and wait until the expected requests have been sent and their responses handled."""
        session = self.client._session
        self.sizes.clear()
        self._time += seconds
        give_up_at = now() + 20
        while sum(self.sizes) < sum(expected_sizes) or session.renewals._threads > unanswered:
            assert now() < give_up_at, f"requests for {self.sizes} leases, expected {expected_sizes}"
            session.timers.wake()
            time.sleep(0.01)
        assert sorted(self.sizes) == expected_sizes


@pytest.fixture
def renewals(monkeypatch):
    renewals = Renewals(monkeypatch)
    yield renewals
    for hold in renewals.client._session.holds.copy():
        hold.lose("the test has ended")
    renewals.client.close()


def test_lease_joins_a_batch_from_halfway_to_its_renewal(renewals):
    leases = renewals.acquire(1, "due/")
    renewals.advance(4, [])
    leases += renewals.acquire(2, "halfway/")
    renewals.advance(2, [])
    leases += renewals.acquire(1, "new/")
    renewals.advance(4.5, [3])
    assert [lease.remaining for lease in leases] == pytest.approx([30, 30, 30, 25.5])


@pytest.mark.parametrize(("limit", "value"), [("MAX_BATCH_SIZE", 4), ("MAX_BATCH_BYTES", 4 * 32)])
def test_batch_fits_into_a_request(renewals, monkeypatch, limit, value):
    monkeypatch.setattr(_hold, limit, value)
    renewals.acquire(10)
    renewals.advance(11, [2, 4, 4])


def test_each_lease_gets_its_own_verdict(renewals):
    leases = renewals.acquire(10)
    renewals.client._daemon.remove_holders("3")
    renewals.advance(11, [10])
    assert [lease.name for lease in leases if not lease.remaining] == ["3"]


def test_failed_renewals_are_retried_apart_from_new_ones(renewals):
    def fail_two(response):
        response["locks"][:2] = [{"status": 503}] * 2

    leases = renewals.acquire(5)
    renewals.edit = fail_two
    renewals.advance(11, [5])
    renewals.edit = lambda response: None
    renewals.advance(11, [2, 3])
    assert [lease.remaining for lease in leases] == pytest.approx([30] * 5)


def test_incomplete_response_confirms_nothing(renewals):
    leases = renewals.acquire(3)
    renewals.edit = lambda response: response["locks"].pop()
    renewals.advance(11, [3])
    assert [lease.remaining for lease in leases] == pytest.approx([19] * 3)
    renewals.advance(1, [3])


def test_daemon_says_when_to_renew_again(renewals):
    def shorten_interval(response):
        for renewal in response["locks"]:
            renewal["renew_in_ms"] = 2000

    renewals.acquire(3)
    renewals.edit = shorten_interval
    renewals.advance(11, [3])
    renewals.advance(2.5, [3])


def test_unanswered_batch_is_hedged_with_one_request(renewals):
    leases = renewals.acquire(100)
    respond = threading.Event()
    try:
        renewals.edit = lambda response: respond.wait()
        renewals.advance(11, [100], unanswered=1)
        renewals.edit = lambda response: None
        renewals.advance(3.5, [100], unanswered=1)
        assert [lease.remaining for lease in leases] == pytest.approx([30] * 100)
    finally:
        respond.set()
