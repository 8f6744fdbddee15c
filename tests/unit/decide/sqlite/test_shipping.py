"""The condition `Shipping`, and a Restore's wait for its source."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from matriarch.decide.sqlite.shipping import ShippingFacts, ShippingState, shipping_condition, wait_for_shipping
from matriarch.decide.verdict import Readiness, Verdict

NOW = datetime(2026, 3, 1, 12, tzinfo=UTC)


def ago(seconds: int) -> datetime:
    return NOW - timedelta(seconds=seconds)


def facts(age: int | None = None, error: str | None = None, obstacle: Verdict | None = None) -> ShippingFacts:
    state = ShippingState(shipped_until=None if age is None else ago(age).isoformat(), error=error)
    return ShippingFacts(store="offsite", interval=timedelta(seconds=30), state=state, obstacle=obstacle)


@pytest.mark.parametrize(
    ("given", "status", "reason"),
    [
        (None, "False", "NotEnabled"),
        (facts(), "False", "Starting"),
        (facts(120), "True", "ShippingUnencrypted"),
        (facts(121), "False", "ShippingDelayed"),
        (facts(1, "access denied"), "False", "ShippingFailed"),
        (facts(1, obstacle=Verdict(Readiness.WORKING, "MissingSecret", "")), "False", "MissingSecret"),
    ],
)
def test_condition(given: ShippingFacts | None, status: str, reason: str) -> None:
    condition = shipping_condition(given, NOW)
    assert (condition.status, condition.reason) == (status, reason)


@pytest.mark.parametrize(
    ("given", "target_age", "restore_age", "waits"),
    [
        (facts(20), 10, 5, True),
        (facts(), 10, 5, True),
        (facts(10), 10, 5, False),
        (facts(20), -10, 5, False),  # a target in the future is refused at once
        (facts(20, "access denied"), 10, 5, False),
        (facts(200), 150, 121, False),
    ],
)
def test_wait(given: ShippingFacts, target_age: int, restore_age: int, waits: bool) -> None:
    assert (wait_for_shipping(given, ago(target_age), ago(restore_age), NOW) is not None) == waits
