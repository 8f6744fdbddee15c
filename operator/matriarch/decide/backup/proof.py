"""Judge the primary's proof that the newest base backup, and the WAL after it, are still in the store. Pure.

The archiver reports what it finds every few minutes. Only the cluster's status shows what it should have found, and
only a store check can tell what else is lost. A fault therefore stops the recovery point at once, and starts a check.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from matriarch.common.reasons import Reason
from matriarch.common.records import Document
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.decide.backup.recovery_point import BASE_MISSING, UNREADABLE
from matriarch.decide.objects import rfc3339

Status = Mapping[str, Any]

_CLOCK_TOLERANCE = 10.0  # seconds between the primary's node and the operator's
LOSS_REASONS = frozenset({
    Reason.BACKUP_NOT_FOUND, Reason.MANIFEST_MISSING, Reason.MANIFEST_CORRUPT, Reason.OBJECT_MISSING,
    Reason.OBJECT_CORRUPT, Reason.WAL_MISSING,
})  # fmt: skip
"""A Restore or a drill that fails with one of these has met a loss in the store."""


class Proof(Document, kw_only=True):
    """Times are Unix timestamps."""

    place: str
    started_at: float
    base: str = ""
    """The ID of the newest physical backup that has all its objects, and has failed no check."""
    base_finished_at: float = 0.0
    lost_segment: str = ""
    """A segment after that backup which was in the store earlier."""
    refusal: str = ""
    """Why the store lets something not be read."""


def next_fault(previous: Status | None, bases: Status | None, proof: Proof | None) -> Status | None:
    """Return `status.recoveryFault`, given its previous value and `status.backup.bases`."""
    if not bases or not bases.get("backups"):
        return None
    newest = bases["backups"][-1]
    finished_at = datetime.fromisoformat(newest["finishedAt"]).timestamp()
    if proof is None or proof.place != bases["place"] or proof.started_at < finished_at + _CLOCK_TOLERANCE:
        # A new primary has no proof yet. A backup that is newer than the fault has repaired it.
        return previous if previous and previous["since"] > newest["finishedAt"] else None
    if proof.refusal:
        reason = UNREADABLE
        message = f"A restore from {proof.place} would fail. {proof.refusal}"
    elif proof.base != newest["id"] and proof.base_finished_at < finished_at:
        reason = BASE_MISSING
        message = f"The base backup {newest['id']} in {proof.place} is missing, incomplete or damaged."
    elif proof.lost_segment:
        reason = Reason.WAL_MISSING
        message = f"{proof.lost_segment} is no longer in {proof.place}."
    else:
        return None
    is_known = previous is not None and previous["reason"] == reason
    since = previous["since"] if previous and is_known else rfc3339(datetime.fromtimestamp(proof.started_at, UTC))
    return {"reason": str(reason), "message": message[:MAX_STATUS_TEXT], "since": since}
