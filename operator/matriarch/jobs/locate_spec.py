"""The Job that finds the members' backups for a Restore of a multi-primary or sharded cluster.

The field names are JSON keys, and those of `PointRecord` are stored (docs/reference/backup-format.md).
"""

from __future__ import annotations

import base64
import zlib

from matriarch.common.records import Record

PAGE = 1800
"""Characters of the packed spec in one result. A longer spec is fetched page by page.

A result is a termination message, which must also have space for the sources of a coordinator and 32 shards.
"""


class MemberPosition(Record, kw_only=True):
    """A member's folder and, if it is sharded, the two LSNs between which its WAL has the restore point."""

    name: str
    system: str
    timeline: int = 0
    start: str = "0/0"
    end: str = "0/0"


class PointRecord(Record, kw_only=True):
    """A restore point that all members have archived, or the active writers of a multi-primary cluster."""

    name: str
    created: str  # RFC 3339; the point has no later commit
    members: tuple[MemberPosition, ...]
    spec: str  # the parent's, as JSON


class LocateTask(Record, kw_only=True):
    """What to search for. The Job's cluster is the parent, and its store is the root above the members' folders."""

    folder: str | None = None  # of the coordinator or a writer, if several clusters had this name
    time: str | None = None  # the recovery target
    name: str | None = None  # of a restore point or record
    shards: int | None = None  # how many a backup without a record must have
    shard: MemberPosition | None = None  # find only this shard, whose archive must reach the position
    page: int = 0  # above 0: return only this page of the spec in the record `name`


class Located(Record, kw_only=True):
    """The Job's result: the backup of each member, and the parent's spec."""

    folder: str = ""  # where the record is
    name: str = ""  # of the restore point or record
    time: str = ""  # of the restore point; for a writer or a lone shard, when its newest WAL was archived
    sources: tuple[str, ...] = ()  # `<member> <system identifier> <backup ID>`
    spec: str = ""  # one page
    pages: int = 0  # 0 if the store has no record


def pack(text: str) -> str:
    return base64.b64encode(zlib.compress(text.encode(), 9)).decode()


def unpack(packed: str) -> str:
    """Raises ValueError."""
    try:
        return zlib.decompress(base64.b64decode(packed)).decode()
    except zlib.error as error:
        raise ValueError(str(error)) from error
