"""Track and read the objects of a directory-format backup, which are stored under `logical/<name>/`.

    before.sql.gz.enc        roles, databases, tables, rows of small tables and sequences: everything that
                             precedes the indexes in a plain dump, in the same sections
    000001.copy.gz.enc       the rows of one large table, or of a range of its pages, in COPY text format
    000002.dump.gz.enc       a pg_dump archive of one database's indexes, constraints, triggers and so on

The manifest's details record what each numbered object contains.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator

from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker
from matriarch.common.workers import work
from matriarch.repository.manifest import OpenedManifest, object_context
from matriarch.repository.manifest_body import DataObject, Directory, Part
from matriarch.repository.pipeline import Packer, unpack
from matriarch.repository.stores.base import Store

FIRST = "before.sql"
MAX_JOBS = 16  # Maximum number of parallel sessions.
LARGE_DATABASE_BYTES = 1 << 30  # Bytes. A database of this size causes a warning if a single session read all its rows.


class Parts:
    """The numbered objects of a backup in progress. Several threads may add to them."""

    def __init__(self, pack: Callable[[str, int], Packer], jobs: int) -> None:
        """Use `pack` to start each object. It takes the file name without suffixes, and the estimated size in bytes."""
        self._pack = pack
        self.jobs = jobs
        self._numbers = itertools.count(1)
        self._completed: list[Part] = []

    def rows(self, size: int) -> Packer:
        return self._pack(f"{next(self._numbers):06d}.copy", size)

    def after(self) -> Packer:
        return self._pack(f"{next(self._numbers):06d}.dump", 0)

    def add(self, part: Part) -> None:
        self._completed.append(part)

    @property
    def done(self) -> tuple[Part, ...]:
        return tuple(sorted(self._completed, key=lambda part: part.object.path))

    @property
    def summary(self) -> Directory:
        objects = [part.object for part in self._completed]
        return Directory(
            parts=len(objects),
            text_size=sum(o.text_size for o in objects),
            stored_size=sum(o.stored_size for o in objects),
            jobs=self.jobs,
        )


def read(store: Store, opened: OpenedManifest, data_object: DataObject) -> Iterator[bytes]:
    """Return the decoded content of one of the backup's objects. See `unpack`."""
    body = opened.body
    context = object_context(origin=body.origin, backup_id=body.id, path=data_object.path, codec=data_object.codec)
    return unpack(store, data_object, opened.dek, context)


def jobs(opened: OpenedManifest, requested: int | None = None) -> int:
    """Return the number of parallel jobs: `requested`, or by default the number that wrote the backup.

    The number is clamped, because an unencrypted manifest is not authenticated. It is 1 for a plain backup.
    """
    if opened.body.directory is None:
        return 1
    return max(1, min(requested or opened.body.directory.jobs, MAX_JOBS))


def check(store: Store, opened: OpenedManifest, tracker: ProgressTracker, stop: StopFlag) -> None:
    """Read and verify every numbered object in full. Raises Corrupt, naming the damaged object."""

    def one(_: int, part: Part) -> None:
        for piece in read(store, opened, part.object):
            stop.check()
            tracker.add(len(piece))

    if opened.body.directory is not None:
        work(opened.details.parts, jobs(opened), lambda: one, stop)
