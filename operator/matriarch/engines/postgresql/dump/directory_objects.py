"""The objects of a backup in a directory, all below `logical/<name>/`: its SQL, and numbered ones beside it.

    before.sql.gz.enc        roles, databases, tables, rows of small ones, sequences: all that plain SQL has before
                             indexes, in the same sections
    000001.copy.gz.enc       rows of one big table, or of a stretch of it, as COPY writes them
    000002.dump.gz.enc       a database's indexes, constraints, triggers, …: pg_dump's archive, for pg_restore

Which is which is among the manifest's details.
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
MOST = 16  # sessions
LARGE = 1 << 30  # bytes of a database that several sessions should have read


class Parts:
    """Those beside the first one, while they are written. Several threads may add to them."""

    def __init__(self, pack: Callable[[str, int], Packer], jobs: int) -> None:
        """`pack` begins an object by its name in the folder, without endings, and about how many bytes it gets."""
        self._pack, self.jobs = pack, jobs
        self._numbers = itertools.count(1)
        self._done: list[Part] = []

    def rows(self, size: int) -> Packer:
        return self._pack(f"{next(self._numbers):06d}.copy", size)

    def after(self) -> Packer:
        return self._pack(f"{next(self._numbers):06d}.dump", 0)

    def add(self, part: Part) -> None:
        self._done.append(part)

    @property
    def done(self) -> tuple[Part, ...]:
        return tuple(sorted(self._done, key=lambda part: part.object.path))

    @property
    def summary(self) -> Directory:
        objects = [part.object for part in self._done]
        return Directory(
            parts=len(objects),
            text_size=sum(o.text_size for o in objects),
            stored_size=sum(o.stored_size for o in objects),
            jobs=self.jobs,
        )


def read(store: Store, opened: OpenedManifest, wanted: DataObject) -> Iterator[bytes]:
    """The content of one of the backup's objects; see pipeline.unpack."""
    body = opened.body
    context = object_context(origin=body.origin, backup_id=body.id, path=wanted.path, codec=wanted.codec)
    return unpack(store, wanted, opened.dek, context)


def jobs(opened: OpenedManifest, asked: int | None = None) -> int:
    """At a time: as `asked`, or as it was made; a manifest in the clear may say anything. 1 for a plain one."""
    if opened.body.directory is None:
        return 1
    return max(1, min(asked or opened.body.directory.jobs, MOST))


def check(store: Store, opened: OpenedManifest, tracker: ProgressTracker, stop: StopFlag) -> None:
    """Read every object beside the first one to its last byte. Raises Corrupt that names it."""

    def one(_: int, part: Part) -> None:
        for piece in read(store, opened, part.object):
            stop.check()
            tracker.add(len(piece))

    if opened.body.directory is not None:
        work(opened.details.parts, jobs(opened), lambda: one, stop)
