"""Schedule repository maintenance: a Job that checks a store's integrity and deletes WAL that is no longer needed.

The Job runs after each backup, again when the WAL that it marked may be deleted, and at least once a day. It does not
run alongside a backup, a restore or another deletion, unless those have blocked it for two days. It then only checks
the store, and reports what keeps it from deleting.

A change to the store's settings or Secrets is checked after a minute, even during a backup or after failures. So is
the store at once when something has met a loss in it. Pure.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from matriarch.common.backoff import backoff
from matriarch.common.reasons import Reason

CHANGE_DELAY = timedelta(minutes=1)
"""Lets a change in several steps finish: a spec and its new Secret, or a new key and `matriarch keys rotate`."""
DAILY = timedelta(days=1)
OVERDUE_AFTER = timedelta(days=2)
FIRST_ACCESS_PAUSE = timedelta(minutes=1)
FIRST_PAUSE = timedelta(minutes=15)
MAX_PAUSE = timedelta(hours=6)
MAX_FROZEN_TIME = timedelta(days=3)
"""Freezing expiry is the normal response to a doubt. After this long, the cause needs manual investigation."""
MAX_EXTRA_RETENTION = timedelta(days=14)
"""How much older than any retention rule requires a backup may be, before the WAL that it retains is reported."""
FAILURE_THRESHOLD = 3
GAP_RECHECK_INTERVAL = timedelta(hours=1)
"""The interval between runs while WAL is missing after the newest backup. A returning instance may still archive it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LastRun:
    """The newest run, as saved in the status. `again` is the time for which it requested another run."""

    started: datetime
    finished: datetime | None
    again: datetime | None = None
    failures: int = 0
    """The number of consecutive failures."""
    gap: bool = False
    """Whether it found that no backup can be recovered up to the current WAL."""
    inaccessible: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceFacts:
    """One store of one cluster."""

    now: datetime
    filled: bool
    """Whether the store has received a complete backup or any WAL."""
    newest_backup: datetime | None
    busy: bool
    """Whether a backup, a restore or a retention run of this cluster is active."""
    restores_or_deletes: bool = False
    """Whether that is a restore or a retention run."""
    changed: datetime | None = None
    """When a change to the store's settings or Secrets was noticed, if no run has started since."""
    asked: bool = False
    """Whether a user made a request that only a new run can act on."""
    loss_met_at: datetime | None = None
    """When the primary, a Restore or a drill last found something missing or unreadable."""
    last: LastRun | None = None


def shows_no_access(reason: str, earlier_failures: int, *, with_other_credentials: bool) -> bool:
    """Return whether a failed check shows that a restore would fail too. A Job that could not run shows nothing."""
    if reason in (Reason.CREDENTIALS_MISSING, Reason.CREDENTIALS_REFUSED):
        return not with_other_credentials
    if reason == Reason.STORE_UNAVAILABLE:
        return earlier_failures > 0  # A single outage may already be over.
    return reason in (Reason.BUCKET_MISSING, Reason.STORE_REFUSED, Reason.KEY_MISSING, Reason.BAD_KEY)


def _is_changing(facts: MaintenanceFacts) -> bool:
    # A clock that ran ahead may have saved a future time.
    return facts.changed is not None and abs(facts.now - facts.changed) < CHANGE_DELAY


def is_change_due(facts: MaintenanceFacts) -> bool:
    """Return whether a change to the store's settings or Secrets should be checked now."""
    return facts.changed is not None and not _is_changing(facts) and not facts.restores_or_deletes


def is_loss_unchecked(facts: MaintenanceFacts) -> bool:
    """Return whether a loss was met after the last run began. A long backup does not delay that check."""
    if facts.last is None or facts.loss_met_at is None or facts.restores_or_deletes:
        return False
    return facts.last.started < facts.loss_met_at <= facts.now


def due(facts: MaintenanceFacts) -> bool:
    """Return whether to create a maintenance Job now."""
    last = facts.last
    if last is None:
        return (facts.filled and not facts.busy) or is_change_due(facts)
    if last.finished is None or _is_changing(facts):
        return False
    if is_change_due(facts) or is_loss_unchecked(facts):
        return True
    if facts.busy and facts.now - last.finished < OVERDUE_AFTER:
        return False
    if last.failures:
        # The cluster is unhealthy while its store is inaccessible, so the end of an outage must be noticed soon.
        first, longest = (FIRST_ACCESS_PAUSE, FIRST_PAUSE) if last.inaccessible else (FIRST_PAUSE, MAX_PAUSE)
        return facts.now - last.finished >= backoff(last.failures, first, longest)
    return (
        facts.asked
        or (facts.newest_backup is not None and facts.newest_backup > last.started)
        or (last.again is not None and facts.now >= last.again)
        or (last.gap and facts.now - last.started >= GAP_RECHECK_INTERVAL)
        or facts.now - last.started >= DAILY
        or last.started - facts.now > DAILY  # the clock was corrected since the last run
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Expiry:
    """The state of WAL expiry for one archive."""

    now: datetime
    automatic: bool
    ran: bool
    frozen: str | None = None
    frozen_since: datetime | None = None
    failures: int = 0
    error: str = ""
    outcome: str = ""
    """A sentence that describes what the newest run found."""
    oldest_backup: datetime | None = None
    needed_days: int = 0
    """How old the recovery window and the schedules' rules let a physical backup become."""
    holder: str = ""
    """Sentences on the oldest physical backup: the WAL that it retains, why it stays, and what to do."""


def expiry_verdict(e: Expiry) -> tuple[Literal["True", "False", "Unknown"], str, str]:
    """Return the status, reason and message of the WalExpiry condition."""
    if e.failures >= FAILURE_THRESHOLD or (e.failures and not e.ran):
        return "False", "ExpiryFailed", f"The last {e.failures} maintenance runs on the archive failed: {e.error}"
    if not e.ran:
        return "Unknown", "NotYetRun", "WAL expiry has not run yet; it first runs after the first backup."
    if e.frozen is not None:
        since = e.frozen_since or e.now
        if e.now - since >= MAX_FROZEN_TIME:
            return "False", "Frozen", f"Nothing has been deleted since {since:%Y-%m-%dT%H:%M:%SZ}: {e.frozen}"
        return "True", "Waiting", e.frozen
    if not e.automatic:
        return "True", "ByHand", f"spec.backup.walArchive.expiry is Manual, so nothing is deleted. {e.outcome}"
    if e.oldest_backup is not None and e.now - e.oldest_backup > timedelta(days=e.needed_days) + MAX_EXTRA_RETENTION:
        return "False", "HeldByOldBackup", e.holder
    return "True", "Expiring", e.outcome
