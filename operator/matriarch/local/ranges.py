"""Describe the backups of one database in one folder as recoverable ranges, for its health and for a restore."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime

from matriarch.backup.continuous import StreamEnd
from matriarch.decide.recovery.ranges import Method, Range
from matriarch.repository.manifest_body import MAX_CLOCK_ERROR
from matriarch.repository.names import parse_timestamp
from matriarch.repository.stored_backup import StoredBackup


def backup_ranges(
    store: str, newest_first: Iterable[StoredBackup], now: datetime, *, needs_encryption: bool = False
) -> Iterator[Range]:
    """Yield the backups down to the first one that can be restored. `store` is the address of the folder's store.

    Only a folder's own order is reliable. A backup that is dated in the future gives no time, so an earlier one does.
    """
    for backup in newest_first:
        body = backup.manifest.body
        started = parse_timestamp(body.started)
        if started > now + MAX_CLOCK_ERROR:
            continue
        defect = backup.problem
        is_readable = backup.opens or (body.encryption is None and not needs_encryption)
        if not defect and not is_readable:
            defect = f"The key does not open {body.name}."
        yield Range(method=Method(body.kind), store=store, last=started, defect=defect)
        if not defect:
            return


def stream_range(store: str, end: StreamEnd) -> Range:
    return Range(method=Method.STREAM, store=store, last=end.until, gap=end.fault)
