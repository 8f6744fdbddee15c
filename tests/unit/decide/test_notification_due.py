"""Which failures of a continuous backup are notified, and when."""

from __future__ import annotations

import pytest

from matriarch.decide.health.notification import is_notification_due


@pytest.mark.parametrize(
    ("reason", "seconds", "expected"),
    [
        ("StoreUnavailable", 10, False),
        ("StoreUnavailable", 60, True),
        ("WalGap", 0, True),
        ("ArchiveUnreadable", 0, True),
        ("AlreadyRunning", 3600, False),
        ("ArchivedElsewhere", 3600, False),
    ],
)
def test_only_a_lasting_failure_or_a_fault_in_the_store_is_notified(reason: str, seconds: int, expected: bool) -> None:
    assert is_notification_due(reason, seconds) is expected
