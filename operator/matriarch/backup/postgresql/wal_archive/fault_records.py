"""Record in the store that a segment ends every recovery, so that all readers stop there. All calls block.

A record is a small object beside the segment, whose key ends with the kind of fault. Every listing of the archive thus
has it without a further request, and older releases ignore it. It applies only while it is newer than the segment, so
putting a good copy back is enough. It is not authenticated, and has no more effect than deleting the segment.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Iterable
from datetime import datetime

from matriarch.backup.postgresql.wal_archive.listing import GAP_NOTICE, Listing, SegmentFault
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.common.errors import Corrupt, MatriarchError
from matriarch.common.reasons import Reason
from matriarch.repository.crypto.format import canonical
from matriarch.repository.names import parse_timestamp, timestamp
from matriarch.repository.stores.base import Store

log = logging.getLogger(__name__)


def shows_damage(reason: str) -> bool:
    """Return whether a read failed because of the stored bytes, and not because of a key, the store or this machine."""
    return reason in (Reason.OBJECT_CORRUPT, ArchiveReason.BAD_SEGMENT)


def record_fault(store: Store, name: WalName, fault: SegmentFault) -> None:
    """A store that cannot be written causes only a warning."""
    if name.kind not in ("segment", "slice"):  # Every reader opens the histories itself, and needs no other file.
        return
    try:
        store.put(fault.key(name), canonical({"format": 1}))
        note_gap(store)
    except MatriarchError as error:
        log.warning("warning: The store cannot record that %s is %s, so it still counts: %s", name, fault, error)


def clear_damage(store: Store, listing: Listing, intact: Iterable[WalName]) -> None:
    """Delete the records of segments that were just read without an error."""
    keys = {SegmentFault.DAMAGED.key(name) for name in intact}
    try:
        for key in keys.intersection(listing.fault_records):
            store.delete(key)
    except MatriarchError as error:
        log.warning("warning: The store cannot record that a WAL segment is intact again: %s", error)


def note_gap(store: Store) -> None:
    """Tell the health checks to list the whole archive. They otherwise list only the WAL after the newest backup."""
    store.put(GAP_NOTICE, canonical({"format": 1, "time": timestamp(store.now())}))


def has_gap_notice(store: Store, since: datetime) -> bool:
    """Return whether a gap was found or closed after `since`. An unreadable notice counts as one."""
    try:
        raw = store.get(GAP_NOTICE)
        return raw is not None and parse_timestamp(json.loads(raw)["time"]) >= since
    except (Corrupt, ValueError, KeyError, TypeError, RecursionError):
        return True
