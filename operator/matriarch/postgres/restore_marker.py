"""The marker file that records which Restore of a physical backup created a data directory, and its progress.

The marker is inside the directory, so one rename publishes both. The agent imports this module, so it uses only the
standard library.
"""

from __future__ import annotations

import json
import re

MARK = "matriarch_restored.json"

RESTORED, BEFORE = "restored-", "before-"
"""Suffixes of the directories next to `pgdata` that hold the restored and the replaced data of an in-place Restore. The
Restore's UID follows the suffix.
"""

MAX_ORIGINS = 1000
"""`max_replication_slots` for a server that only runs recovery. The source has one replication origin per subscription.
This setting also limits origins, and a copy of the source does not start if it is too low.
"""

_UNLOGGED = re.compile(r'could not create file "[^"]+": File exists')


def origin_limits(major: int | None) -> dict[str, str]:
    """Return settings that allow `MAX_ORIGINS` replication origins. Since PostgreSQL 18 they have their own limit."""
    own_limit = {"max_active_replication_origins": str(MAX_ORIGINS)} if major is not None and major >= 18 else {}
    return {"max_replication_slots": str(MAX_ORIGINS), **own_limit}


def failed_on_unlogged_file(error_output: str) -> bool:
    """Return whether the log shows that recovery failed on a leftover file of an unlogged relation.

    This happens if the backup was taken while an index on an unlogged table was being built. The index file is in the
    backup, but the init fork that marks it as unlogged arrives only through replay. PostgreSQL resets unlogged
    relations at the end of recovery, and fails because the file exists. The next start removes the file (reinit.c).
    """
    return _UNLOGGED.search(error_output) is not None


def restored_by(text: str) -> str:
    """Return the Restore's UID from a marker, or "" if it is invalid and the data must not count as restored."""
    try:
        marker = json.loads(text)
    except ValueError:
        return ""
    uid = marker.get("restore") if isinstance(marker, dict) else None
    return uid if isinstance(uid, str) else ""
