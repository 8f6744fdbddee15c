"""Decide what a SQLite cluster reports about continuous shipping, and how long a Restore waits for it."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta

from matriarch.common.records import Record
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.verdict import Verdict

CONDITION = ConditionType.SHIPPING
WAITING_FOR_BACKUP = "WaitingForBackup"
_GRACE = timedelta(minutes=1)  # for uploads, and for the pause during an in-place restore


class ShippingState(Record, kw_only=True):
    """What the sidecar reports. Field names are JSON keys."""

    shipped_until: str | None = None  # RFC 3339; every commit before this time is in the store
    error: str | None = None  # why the latest attempt failed
    needs_backup: bool = False  # changed pages have no backup to follow
    scan_interval_seconds: int = 0  # longer than the spec's for a large file


@dataclass(frozen=True, slots=True, kw_only=True)
class ShippingFacts:
    """A cluster whose spec enables shipping."""

    store: str
    interval: timedelta
    encrypted: bool = False
    obstacle: Verdict | None = None
    """Why the Pod runs without the sidecar, such as a missing Secret."""
    state: ShippingState = field(default_factory=ShippingState)

    @property
    def shipped_until(self) -> datetime | None:
        return datetime.fromisoformat(self.state.shipped_until) if self.state.shipped_until else None

    @property
    def is_starting(self) -> bool:
        return self.obstacle is None and self.state.shipped_until is None and self.state.error is None

    @property
    def longest_delay(self) -> timedelta:
        return 2 * max(self.interval, timedelta(seconds=self.state.scan_interval_seconds)) + _GRACE


def shipping_condition(facts: ShippingFacts | None, now: datetime) -> Condition:
    """Return the condition `Shipping`. `facts` is None if shipping is not enabled."""
    if facts is None:
        message = "Only backups protect this database. To lose less, set spec.backup.shipping.method to pages."
        return Condition(CONDITION, "False", "NotEnabled", message)
    if facts.obstacle is not None:
        return Condition(CONDITION, "False", facts.obstacle.reason, facts.obstacle.message)
    if facts.state.error is not None:
        message = f"Shipping to store {facts.store} fails, and is retried. {facts.state.error}"
        return Condition(CONDITION, "False", "ShippingFailed", message)
    if facts.state.needs_backup:
        message = f"Changes are shipped once store {facts.store} has a good Backup with its present key."
        return Condition(CONDITION, "False", WAITING_FOR_BACKUP, message)
    if facts.shipped_until is None:
        return Condition(CONDITION, "False", "Starting", f"The database is being shipped to store {facts.store}.")
    if now - facts.shipped_until > facts.longest_delay:
        message = (
            f"Nothing has reached store {facts.store} since {facts.state.shipped_until}. Check the store, and the log "
            "of the Pod's second container."
        )
        return Condition(CONDITION, "False", "ShippingDelayed", message)
    message = f"Changes are shipped to store {facts.store} every {facts.interval.total_seconds():g} s"
    if facts.encrypted:
        return Condition(CONDITION, "True", "ShippingEncrypted", f"{message}, or less often for a large file.")
    return Condition(CONDITION, "True", "ShippingUnencrypted", f"{message}, not encrypted.")


def wait_for_shipping(facts: ShippingFacts, target: datetime, created: datetime, now: datetime) -> Verdict | None:
    """Return a verdict while a Restore, made at `created`, should wait until its source has shipped up to `target`."""
    if facts.obstacle is not None or facts.state.error is not None or now - created > facts.longest_delay:
        return None
    if target > now or (facts.shipped_until is not None and facts.shipped_until >= target):
        return None
    return Verdict.working("WaitingForShipping", "The source cluster has yet to ship its latest changes.")
