"""Choose among a cluster's Backup resources for a recovery target.

This uses only what their status records. `base_choice` makes the same choice from a store's manifests and WAL. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta

from matriarch.decide.restore.pitr import Target
from matriarch.postgres.lsn import parse_lsn


@dataclass(frozen=True, slots=True, kw_only=True)
class PhysicalBackup:
    """A complete physical Backup that is not Suspect."""

    name: str
    finished: datetime
    """Truncated to whole seconds."""
    lsn: int
    beside_archive: bool
    """It is in the store that has the cluster's WAL archive."""
    current_data: bool
    """The cluster's data has not been replaced since."""


def choose_for_target(backups: Iterable[PhysicalBackup], target: Target) -> PhysicalBackup | None:
    """Return the newest Backup that ended before `target`, or None if all ended later.

    The position of a transaction or a restore point is unknown until replay, so those get the oldest Backup.
    """
    ordered = sorted(backups, key=lambda b: (b.finished, b.name))
    if target.kind == "time":
        ordered = [b for b in ordered if b.finished + timedelta(seconds=1) <= datetime.fromisoformat(target.value)]
    else:  # LSNs and transaction IDs are reused after an in-place restore.
        ordered = [b for b in ordered if b.current_data] or ordered
    if target.kind == "lsn":
        ordered = [b for b in ordered if b.lsn <= parse_lsn(target.value)]
    if target.kind != "immediate":
        ordered = [b for b in ordered if b.beside_archive] or ordered
    if not ordered:
        return None
    return ordered[0] if target.kind in ("xid", "name") else ordered[-1]
