"""`status.restorePoints` of a multi-primary or sharded DatabaseCluster."""

from __future__ import annotations

from matriarch.api.backup.spec import RestorePoint
from matriarch.api.model import Model, Time


class RestorePointsStatus(Model):
    """The periodic restore points of a sharded cluster. A multi-primary cluster has only `digest` and `message`."""

    latest: RestorePoint | None = None
    """The newest that is recorded in the store."""
    covered_until: Time | None = None
    """`latest` has all writes before this time, which advances while the cluster is idle."""
    pending: RestorePoint | None = None
    """Created, but not yet archived by all members."""
    checked_at: Time | None = None
    digest: str | None = None
    """Of the spec and the members' write statistics, to detect a change."""
    message: str | None = None
    """What delays the next point or record."""
