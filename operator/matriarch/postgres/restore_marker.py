"""The mark in a data directory that a Restore of a physical backup made: which Restore, and how far it came.

It lies inside, so that data and mark appear by one rename. Standard library only: the agent reads it too.
"""

from __future__ import annotations

import json
import re

MARK = "matriarch_restored.json"

RESTORED, BEFORE = "restored-", "before-"
"""With the uid of a Restore in place, endings of folders beside `pgdata`: what it brought, and what it replaced."""

ORIGINS = 1000
"""max_replication_slots of a server that only recovers. A source that subscribes has a replication origin for each
subscription, in slots of this setting, and with less a copy of it does not start."""

_UNLOGGED = re.compile(r'could not create file "[^"]+": File exists')


def unlogged_in_the_way(said: str) -> bool:
    """Whether a recovery ended by a file that the next start of the same server removes (reinit.c).

    The backup was made while an index of an unlogged table was being built: its file is there, and only replay brought
    what names it unlogged. PostgreSQL resets such files at the end of a recovery, and meets this one.
    """
    return _UNLOGGED.search(said) is not None


def restored_by(text: str) -> str:
    """The Restore's uid; empty for what is no mark: nothing may be taken for filled that does not say so."""
    try:
        found = json.loads(text)
    except ValueError:
        return ""
    uid = found.get("restore") if isinstance(found, dict) else None
    return uid if isinstance(uid, str) else ""
