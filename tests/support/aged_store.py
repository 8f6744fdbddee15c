"""The aged store: a real newest backup and its WAL, behind generated hourly backups and segment names.

The generated manifests are authentic and chained, with a full backup each day. Their data and the generated segments
are listed, but cannot be restored. `tests/support/s3_front.py` serves the store to other processes.
"""

from __future__ import annotations

import heapq
import threading
from bisect import bisect_right, insort
from collections import Counter
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import takewhile

from matriarch.backup.postgresql.wal_archive.listing import open_reader
from matriarch.backup.postgresql.wal_archive.names import ENCRYPTED, parse
from matriarch.common.errors import Corrupt
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, parse_lsn, segment_name
from matriarch.postgres.timeline import history_file
from matriarch.repository import manifest_reader, names
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import FullManifest, write
from matriarch.repository.manifest_body import Lineage
from matriarch.repository.stores.base import Entry, ObjectExists, Store

PAGE = 1000
SEGMENT_BYTES = 4_000_000
_DATA = b"generated"


class AgedStore:
    """An in-memory copy of `real`, which holds one encrypted physical backup, with a generated past.

    The `segments` end where that backup starts, and are spread over the timelines up to its own. `requests` counts what
    a bucket would be asked, by operation and top folder, such as `list wal`.
    """

    address = "aged"

    def __init__(self, real: Store, key: Kek, *, backups: int, segments: int) -> None:
        self.requests = Counter()
        self._lock = threading.Lock()
        self._objects = {entry.key: (real.get(entry.key), entry.modified) for entry in real.list("")}
        self._keys = sorted(self._objects)
        self._deleted = set()
        self._real = manifest_reader.find_trusted(real, "latest", (key,), allow_unencrypted=False, kind="physical")
        body = self._real.body
        end = parse_lsn(body.physical.start_lsn) // SEGMENT_SIZE
        assert backups <= segments < end, "the real backup must start after the generated WAL"
        self.segments = range(end - segments, end)
        self._timelines = body.physical.timeline
        self._per_timeline = -(-segments // self._timelines)
        self._interval = timedelta(hours=backups) / segments
        self._end_time = names.parse_timestamp(body.started)
        self._write_histories(key)
        self.manifests: list[FullManifest] = []  # oldest first
        self.delete(self._real.manifest.key)
        for number in range(backups - 1):
            self._append(self._generate_backup(number, self.segments[number * segments // backups]))
        self._append(body)
        self.requests.clear()

    def timeline_of(self, segment):
        return 1 + (segment - self.segments.start) // self._per_timeline

    def time_of(self, segment):
        return self._end_time - (self.segments.stop - segment) * self._interval

    def key_of(self, segment):
        name = segment_name(self.timeline_of(segment), segment * SEGMENT_SIZE)
        return f"wal/{name[:8]}/{name}{ENCRYPTED}"

    def _write_histories(self, key):
        repository = open_reader(self, (key,), int(self._real.body.origin.system_identifier))
        text = ""
        for parent in range(1, self._timelines):
            fork = self.segments[parent * self._per_timeline] * SEGMENT_SIZE + 40
            text += f"{parent}\t{format_lsn(fork)}\tno recovery target specified\n"
            repository.put(parse(history_file(parent + 1)), text.encode(), overwrite=True)

    def _generate_backup(self, number, segment):
        real = self._real.body
        name = names.BackupName(self.time_of(segment - 1), f"aged{number:06d}")
        lineage = None
        if increments := number % 24:
            parent = self.manifests[-1]
            lineage = Lineage(
                type="incremental",
                parent=parent.body.id,
                parent_sha256=parent.sha256,
                full=self.manifests[-increments].body.id,
                increments=increments,
            )
        physical = replace(
            real.physical,
            timeline=self.timeline_of(segment),
            start_lsn=format_lsn(segment * SEGMENT_SIZE + 100),
            stop_lsn=format_lsn(segment * SEGMENT_SIZE + 200),
            packs=1,
            stored_size=len(_DATA),
            lineage=lineage,
        )
        file_map = replace(real.object, path=f"physical/{name.id}/map.json.zst.enc", stored_size=len(_DATA))
        self.put(file_map.path, _DATA)
        self.put(f"physical/{name.id}/000000.zst.enc", _DATA)
        return replace(
            real,
            id=name.id,
            name=str(name),
            file=str(name),
            resource=f"hourly-{number}",
            started=names.timestamp(name.started),
            finished=names.timestamp(name.started + timedelta(seconds=1)),
            object=file_map,
            physical=physical,
        )

    def _append(self, body):
        previous = self.manifests[-1].sha256 if self.manifests else None
        body = replace(body, sequence=len(self.manifests) + 1, previous=previous)
        manifest = write(body, self._real.details, self._real.dek, summaries=self._real.manifest.summaries)
        self.put(manifest.key, manifest.raw)
        self.manifests.append(manifest)

    def _count(self, operation, key):
        with self._lock:
            self.requests[f"{operation} {key.partition('/')[0]}"] += 1

    def entries(self, prefix, after=""):
        """List the keys with any prefix, without counting a request."""
        start = max(after, prefix[:-1] + chr(ord(prefix[-1]) - 1) + "\U0010ffff" if prefix else "")
        keys = self._keys[bisect_right(self._keys, start) :]
        stored = (Entry(key, len(found[0]), found[1]) for key in keys if (found := self._objects.get(key)))
        numbers = self.segments[bisect_right(self.segments, start, key=self.key_of) :]
        generated = (Entry(self.key_of(number), SEGMENT_BYTES, self.time_of(number)) for number in numbers)
        remaining = (entry for entry in generated if entry.key not in self._deleted and entry.key not in self._objects)
        merged = (
            heapq.merge(stored, remaining, key=lambda entry: entry.key) if "wal/".startswith(prefix[:4]) else stored
        )
        return takewhile(lambda entry: entry.key.startswith(prefix), merged)

    def list(self, folder, *, after=""):
        self._count("list", folder)
        for number, entry in enumerate(self.entries(f"{folder}/" if folder else "", after)):
            if number and number % PAGE == 0:
                self._count("list", folder)
            yield entry

    def get(self, key):
        self._count("get", key)
        return self._objects.get(key, [None])[0]

    @contextmanager
    def read(self, key):
        if (data := self.get(key)) is None:
            raise Corrupt(f"{key} is missing.", reason="ObjectMissing")
        yield iter([data])

    def size(self, key):
        self._count("size", key)
        return next((entry.size for entry in self.entries(key) if entry.key == key), None)

    def put(self, key: str, data: bytes, *, if_absent: bool = False, age: timedelta = timedelta(0)) -> None:
        self._count("put", key)
        with self._lock:
            if key not in self._objects:
                insort(self._keys, key)
            elif if_absent:
                raise ObjectExists(key)
            self._objects[key] = (bytes(data), self.now() - age)

    def delete(self, key):
        self._count("delete", key)
        with self._lock:
            self._deleted.add(key)
            if self._objects.pop(key, None):
                self._keys.remove(key)

    def check(self):
        self._count("list", "")

    def unfinished(self):
        return iter(())

    def now(self):
        return datetime.now(UTC)
