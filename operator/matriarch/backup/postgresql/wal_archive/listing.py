"""List the archived files and slices in a store, and read the timeline histories."""

from __future__ import annotations

import heapq
import re
import time
from array import array
from collections.abc import Container, Iterator
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum
from itertools import takewhile

from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.names import (
    ENCRYPTED,
    PLAIN,
    SLICES,
    SliceName,
    WalName,
    parse,
    parse_slice,
)
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository, system_of
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.segment_ranges import NO_END, SegmentRanges
from matriarch.decide.restore.slices import Slice
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import Switch, WalPosition, history_file, parse_history
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import Entry, Store

_SEGMENT_KEY = re.compile(r"wal/(?!0{8})([0-9A-F]{8})/\1([0-9A-F]{8})0{6}([0-9A-F]{2})\.zst(\.enc)?")
_MAX_SIZE = (1 << 32) - 1
GAP_NOTICE = "wal/gap.json"


class SegmentFault(StrEnum):
    """Why no recovery gets past a stored segment. See `fault_records.py`."""

    DAMAGED = "damaged"
    UNREPLAYABLE = "unreplayable"
    """The commits before the record that cannot be replayed can still be restored."""

    def key(self, name: WalName) -> str:
        """Return the key of the record, which a store lists directly after the segment or slice."""
        return f"{name.key(encrypted=False).removesuffix(PLAIN)}_{self}"


_FAULT_KEY = re.compile(rf"wal/([0-9A-F]{{8}})/(\1[0-9A-F]{{16}})_({'|'.join(SegmentFault)})")


@dataclass(frozen=True, slots=True)
class ArchivedFile:
    """An archived WAL file as the store lists it."""

    name: WalName
    key: str
    size: int
    modified: datetime


class Listing:
    """The files of an archive. A segment takes 13 bytes here, and becomes an `ArchivedFile` only on request."""

    def __init__(self) -> None:
        self.segments = SegmentRanges()
        self.others: list[ArchivedFile] = []
        """Histories, partial segments, labels, slices, and the second form of a segment that is stored in both."""
        self.strange: list[str] = []
        """Unrecognized keys under wal/. They are reported but never deleted."""
        self.fault_records: dict[str, WalName] = {}
        """The key of each record of a fault, with its segment. The record may be outdated."""
        self._sizes = array("I")
        self._encrypted = bytearray()

    def add(self, entry: Entry) -> None:
        match = _SEGMENT_KEY.fullmatch(entry.key)
        if match and self.segments.add(int(match[1], 16), int(match[2] + match[3], 16), entry.modified):
            self._sizes.append(min(entry.size, _MAX_SIZE))
            self._encrypted.append(bool(match[4]))
        elif (name := name_in_key(entry.key)) is not None:
            self.others.append(ArchivedFile(name, entry.key, entry.size, entry.modified))
        elif (fault := _FAULT_KEY.fullmatch(entry.key)) and (name := parse(fault[2])) is not None:
            self._add_fault(entry, name, SegmentFault(fault[3]))
        elif entry.key != GAP_NOTICE:
            self.strange.append(entry.key)

    def _add_fault(self, record: Entry, name: WalName, fault: SegmentFault) -> None:
        self.fault_records[record.key] = name
        segment = (name.timeline, name.start // SEGMENT_SIZE)
        if segment not in self.segments:
            return
        if fault is SegmentFault.UNREPLAYABLE:
            self.segments.unreplayable.add(segment)
        elif record.modified > self.segments[segment]:  # Otherwise the segment has been replaced since.
            self.segments.damaged.add(segment)

    def add_slice(self, entry: Entry) -> None:
        """Add a slice, or the record that follows a damaged one."""
        slices = self.segments.slices
        if isinstance(name := name_in_key(entry.key), SliceName):
            self.others.append(ArchivedFile(name, entry.key, entry.size, entry.modified))
            slices.append(name.part)
        elif slices and entry.key == SegmentFault.DAMAGED.key(last := SliceName.of(slices[-1])):
            self.fault_records[entry.key] = last
            slices[-1] = replace(slices[-1], is_damaged=True)

    @property
    def count(self) -> int:
        return len(self._sizes) + len(self.others)

    @property
    def stored_bytes(self) -> int:
        return sum(self._sizes) + sum(file.size for file in self.others)

    @property
    def files(self) -> Iterator[ArchivedFile]:
        return heapq.merge(self.segment_files, self.others, key=lambda file: file.key)

    @property
    def segment_files(self) -> Iterator[ArchivedFile]:
        for segment_range in self.segments.ranges:
            for position, number in enumerate(range(segment_range.first, segment_range.end), segment_range.position):
                yield self._file(segment_range.timeline, number, position)

    @property
    def last_segment(self) -> ArchivedFile | None:
        return next((self.segment(*key) for key in self.segments.newest_first()), None)

    @property
    def last_wal(self) -> ArchivedFile | None:
        """The newest segment or slice."""
        slices = (file for file in self.others if file.name.kind == "slice")
        return max(filter(None, (self.last_segment, *slices)), key=lambda file: file.name.text, default=None)

    def segment(self, timeline: int, number: int) -> ArchivedFile:
        (found,) = self.segments.between(timeline, number, number + 1)
        return self._file(timeline, number, found.position)

    def has_segment(self, text: str) -> bool:
        name = parse(text)
        return (
            name is not None and name.kind == "segment" and (name.timeline, name.start // SEGMENT_SIZE) in self.segments
        )

    def _file(self, timeline: int, number: int, position: int) -> ArchivedFile:
        name = WalName(segment_name(timeline, number * SEGMENT_SIZE), "segment")
        key = name.key(encrypted=bool(self._encrypted[position]))
        return ArchivedFile(name, key, self._sizes[position], self.segments.time_at(position))


def name_in_key(key: str) -> WalName | None:
    text = key.rpartition("/")[2].removesuffix(ENCRYPTED).removesuffix(PLAIN)
    name = parse(text) or parse_slice(text)
    return name if name is not None and key in (name.key(encrypted=True), name.key(encrypted=False)) else None


def read_listing(store: Store, since: WalPosition | None = None) -> Listing:
    """List the archive. With `since`, list only that timeline's history and later WAL, and all later timelines."""
    listing = Listing()
    after = ""
    if since is not None:
        folder = f"wal/{since.timeline:08X}"
        after = f"{folder}/{segment_name(since.timeline, max(since.lsn - 1, 0))}"
        history = f"{folder}/{history_file(since.timeline)}"
        if since.timeline > 1:
            for entry in takewhile(lambda entry: entry.key.startswith(history), store.list(folder, after=history)):
                listing.add(entry)
    for entry in store.list("wal", after=after):
        listing.add(entry)
    _add_slices(store, listing, after.replace("wal", SLICES, 1))
    return listing


def _add_slices(store: Store, listing: Listing, after: str) -> None:
    """Add those of missing segments. Thousands of others wait for expiry, so the listing jumps over them."""
    entries = store.list(SLICES, after=after)
    while (entry := next(entries, None)) is not None:
        name = name_in_key(entry.key)
        if isinstance(name, SliceName) and (name.timeline, name.part.number) in listing.segments:
            stored = next(listing.segments.between(name.timeline, name.part.number, NO_END))
            entries = store.list(SLICES, after=_slices_prefix(segment_name(name.timeline, stored.end * SEGMENT_SIZE)))
        else:
            listing.add_slice(entry)


def read_slices(store: Store, segment: WalName) -> list[Slice]:
    listing = Listing()
    prefix = _slices_prefix(segment.text)
    for entry in takewhile(lambda entry: entry.key.startswith(prefix), store.list(SLICES, after=prefix)):
        listing.add_slice(entry)
    return listing.segments.slices


def _slices_prefix(segment: str) -> str:
    return f"{SLICES}/{segment[:8]}/{segment}"


def histories(
    store: Store, listing: Listing, keys: tuple[Kek, ...], system: int | None = None, skip: Container[str] = ()
) -> tuple[dict[int, tuple[Switch, ...]], dict[int, Refused | Corrupt]]:
    """Return the full history of each timeline, and the error for each history that cannot be read.

    If `system` is None, it is taken from the prefix's owner marker. Raises Unavailable, or Corrupt if that marker is
    damaged. The keys in `skip` are not read.
    """
    histories: dict[int, tuple[Switch, ...]] = {}
    unread: dict[int, Refused | Corrupt] = {}
    files = [s for s in listing.others if s.name.kind == "history" and s.key not in skip]
    if not files:
        return histories, unread
    system = system_of(store) if system is None else system
    for stored in files:
        try:
            data = read_file(store, stored, keys, system)
        except (Refused, Corrupt) as error:
            unread[stored.name.timeline] = error
            continue
        if data is not None:
            histories[stored.name.timeline] = parse_history(stored.name.timeline, data.decode())
    return histories, unread


def read_file(store: Store, stored: ArchivedFile, keys: tuple[Kek, ...], system: int) -> bytes | None:
    """Return the verified content, or None if the file was deleted. Raises Refused, Corrupt or Unavailable."""
    encrypted = stored.key.endswith(ENCRYPTED)
    if encrypted and not keys:
        raise Refused("no key was given", reason=Reason.KEY_MISSING)
    return open_reader(store, keys if encrypted else (), system).get(stored.name)


def read_segment(store: Store, listing: Listing, keys: tuple[Kek, ...], system: int, name: WalName) -> bytes | None:
    """Like `read_file`, but return None if the segment is not listed."""
    if not listing.has_segment(name.text):
        return None
    return read_file(store, listing.segment(name.timeline, name.start // SEGMENT_SIZE), keys, system)


def open_reader(store: Store, keys: tuple[Kek, ...], system: int) -> WalRepository:
    cluster = ClusterIdentity(namespace="", name="", uid="")
    return WalRepository(store, Keyring(keys, time.time), system=system, cluster=cluster)
