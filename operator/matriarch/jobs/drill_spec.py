"""The payload and result of a drill Job, which are parts of JobSpec (`spec.py`) and Result (`result.py`).

Like a restore, the Job mounts the store and the key, both read-only. At `folder` it mounts a scratch volume that is
deleted with the Pod. It gets no certificate and no ServiceAccount, so it cannot reach the cluster.
"""

from __future__ import annotations

import os
from typing import Literal

from matriarch.common.records import Record

Amcheck = Literal["heapallindexed", "structure"]


class DrillQuery(Record, kw_only=True):
    """A user's query to run against the restored data.

    `expect` is the text of the single value that the query must return. If it is None, the query must succeed and any
    booleans that it returns must be true.
    """

    name: str
    sql: str
    database: str
    expect: str | None = None
    timeout: float = 60.0  # seconds


ALLOW_EMPTY_VARIABLE = "MATRIARCH_ALLOW_EMPTY"
"""Set in the drill of a cluster that is not known to have had a table. An image of 0.7 would refuse a new field."""


def allows_empty() -> bool:
    """Return whether a backup without tables passes. It otherwise suggests that the data was lost before the backup."""
    return ALLOW_EMPTY_VARIABLE in os.environ


class DrillTask(Record, kw_only=True):
    backup: str  # the backup's full name; the caller chooses the backup
    method: Literal["logical", "physical"]
    folder: str  # the directory of the temporary server; whatever the drill creates in it is removed
    manifest_sha256: str | None = None  # the manifest must match this checksum from the Backup's status
    archive: bool = False  # replay the WAL archive in the backup's folder, or SQLite's changed pages, to the end
    archived_to: str | None = None  # the LSN that the archive must reach: the last that the cluster reports as stored
    queries: tuple[DrillQuery, ...] = ()
    amcheck: Amcheck = "structure"
    timeout: float = 14_400.0  # seconds for the whole drill
    allow_unencrypted: bool = False
    gap_patience: float = 60.0  # seconds to wait for a slow upload to fill a gap in the archive


class DrillResult(Record, kw_only=True):
    """The measurements of a drill, with durations in seconds.

    A real restore would take `download` plus `replay`. `checks` is the additional time that the drill spent.
    """

    backup_id: str
    backup_name: str
    started: str  # RFC 3339
    download: float
    replay: float  # for a logical backup, the time to load it
    checks: float
    size: int  # bytes restored
    databases: int
    tables: int
    queries: int  # the number of user queries that passed
    newest_transaction: str  # RFC 3339: the newest restored commit, or else the time of the backup
    age: float  # the age of that transaction when the drill began
    lsn: str | None = None  # physical only: where replay ended
    timeline: int | None = None
    change_sets: int = 0  # SQLite: those that were applied to the backup

    @property
    def recovery(self) -> float:
        """The measured RTO: the seconds from an empty volume to a server that accepts queries."""
        return self.download + self.replay
