"""Name, list and expire the records of restore points, in the folder of a coordinator or a writer.

A record is compressed and encrypted like a WAL file. It holds the cluster's spec, so it must not be forgeable.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice, takewhile

from matriarch.backup.postgresql.wal_archive.names import ENCRYPTED, PLAIN, WalName
from matriarch.jobs.locate_spec import PointRecord
from matriarch.repository.catalog import Catalog
from matriarch.repository.names import parse_timestamp
from matriarch.repository.stores.base import Store, delete_all

FOLDER = "restore-points"
MAX_DELETED = 50_000  # in one run; about a month of points
_NAME = re.compile(r"\d{8}T\d{6}\.\d{6}Z-[a-z0-9.-]{1,63}\.json")


@dataclass(frozen=True, slots=True)
class RecordName(WalName):
    """`<time>-<restore point>.json`, which sorts by time."""

    @property
    def timeline(self) -> int:
        return 0

    @property
    def created(self) -> datetime:
        return datetime.fromisoformat(self.text.partition("-")[0])

    @property
    def point(self) -> str:
        return self.text.partition("-")[2].removesuffix(".json")

    def key(self, *, encrypted: bool) -> str:
        return f"{FOLDER}/{self.text}{ENCRYPTED if encrypted else PLAIN}"


def name_of(record: PointRecord) -> RecordName:
    """Raises ValueError."""
    text = f"{parse_timestamp(record.created).astimezone(UTC):%Y%m%dT%H%M%S.%f}Z-{record.name}.json"
    if not _NAME.fullmatch(text):
        raise ValueError(f"{record.name!r} is not the name of a restore point")
    return RecordName(text, "record")


def list_records(store: Store) -> dict[str, RecordName]:
    """Return the records by their keys, oldest first."""
    return dict(stream_records(store))


def stream_records(store: Store, since: datetime | None = None) -> Iterator[tuple[str, RecordName]]:
    after = f"{FOLDER}/{since.astimezone(UTC):%Y%m%dT%H%M%S}" if since else ""
    for entry in store.list(FOLDER, after=after):
        text = entry.key.removeprefix(f"{FOLDER}/").removesuffix(ENCRYPTED).removesuffix(PLAIN)
        if _NAME.fullmatch(text):
            yield entry.key, RecordName(text, "record")


def expire_records(store: Store, backups: Catalog) -> None:
    """Delete the records from before the oldest physical backup, except the last, whose spec may still apply."""
    starts = [parse_timestamp(m.body.started) for m in backups.manifests if m.body.physical is not None]
    if not starts or backups.broken:
        return
    oldest = min(starts)
    earlier = takewhile(lambda record: record[1].created < oldest, stream_records(store))
    expired = [key for key, _ in islice(earlier, MAX_DELETED + 1)]
    delete_all(store, expired[:-1])
