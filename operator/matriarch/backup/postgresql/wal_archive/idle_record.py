"""Store and read the record which shows that an idle cluster's archive is still complete. All calls block.

The canary commits twice a second, so PostgreSQL never considers a primary idle. While the open segment has no other
writes, the archiver replaces this one small object instead of storing slices. The record is encrypted like a WAL file,
because a forged one could make a recovery omit writes.
"""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any

from matriarch.backup.postgresql.wal_archive.listing import open_reader
from matriarch.backup.postgresql.wal_archive.names import ENCRYPTED, PLAIN, WalName
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository, system_of
from matriarch.common.errors import Corrupt, Refused
from matriarch.decide.restore.recovery_window import IdleRecord
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.stores.base import Store


class _IdleRecordName(WalName):
    @property
    def timeline(self) -> int:
        return 0

    def key(self, *, encrypted: bool) -> str:
        return f"idle/{self.text}{ENCRYPTED if encrypted else PLAIN}"


IDLE_RECORD = _IdleRecordName("wal.json", "record")


def write_idle_record(repository: WalRepository, record: IdleRecord) -> None:
    repository.put(IDLE_RECORD, json.dumps(_encode(record)).encode(), overwrite=True)


def _encode(record: IdleRecord) -> dict[str, Any]:
    content: dict[str, Any] = {"segment": record.segment, "until": record.until.isoformat()}
    if record.before_gaps:
        content["before_gaps"] = [_encode(earlier) for earlier in record.before_gaps]
    return content


def _decode(content: dict[str, Any]) -> IdleRecord:
    until = datetime.fromisoformat(content["until"]).astimezone(UTC)
    return IdleRecord(content["segment"], until, tuple(map(_decode, content.get("before_gaps", ()))))


def read_idle_record(repository: WalRepository) -> IdleRecord | None:
    """Return None if the record is missing or unreadable, which only shortens the recovery window."""
    try:
        return _decode(json.loads(repository.get(IDLE_RECORD) or b""))
    except (Refused, Corrupt, ValueError, KeyError, TypeError):
        return None


def find_idle_record(store: Store, keys: tuple[Kek, ...], system: int | None) -> IdleRecord | None:
    """Like `read_idle_record`. If `system` is None, it is taken from the prefix's owner marker."""
    try:
        return read_idle_record(open_reader(store, keys, system or system_of(store)))
    except Corrupt:
        return None
