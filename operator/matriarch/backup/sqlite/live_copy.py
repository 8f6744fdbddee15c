"""Make a consistent private copy of an application's database, for work that takes long.

With a rollback journal, commits must wait while the copy is completed. The file is therefore first copied without a
lock. If it has changed meanwhile, it is compared with that copy under the lock, which is several times as fast.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from matriarch.backup.sqlite.scratch import Scratch
from matriarch.common import progress
from matriarch.common.cancellation import StopFlag
from matriarch.common.disk_reserve import disk_space
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.sql.sqlite.database import table_names, translate_errors
from matriarch.sql.sqlite.integrity import check_length
from matriarch.sql.sqlite.live_file import LiveFile, Version
from matriarch.sql.sqlite.reading import Snapshot, read_snapshot

_CHUNK_BYTES = 256 << 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Copied:
    tables: list[str]
    version: Version
    time: datetime  # The copy has no commit from after this time.
    blocked_seconds: float


def copy_database(path: Path, copy: Scratch, stop: StopFlag) -> Copied:
    """Fill `copy` with one committed state. As in `read_snapshot`, the caller translates the database's errors."""

    def fill(snapshot: Snapshot) -> tuple[Snapshot, list[str]]:
        source = snapshot.connection
        check_length(source, path)
        size = source.pragma("page_count") * source.pragma("page_size")
        with translate_errors(copy.description):
            _require_space(copy, size)
            if snapshot.version.uses_wal or snapshot.version.hot_journal or not size:
                copy.file.truncate(0)  # An earlier attempt may have left anything.
                with copy.writer.backup("main", source, "main") as copying:
                    copying.step(-1)
            else:
                _copy_differences(snapshot.file, copy, size, stop)
        return snapshot, table_names(source)

    snapshot, tables = read_snapshot(path, fill, stop=stop)
    copy.file.seek(0)
    blocked_seconds = snapshot.file.blocked_seconds
    return Copied(tables=tables, version=snapshot.version, time=snapshot.time, blocked_seconds=blocked_seconds)


def _require_space(copy: Scratch, size: int) -> None:
    """The temporary directory often shares its disk with the database.

    A nearly full disk must not end the backups of a small database, so a copy may always take half of the free space.
    """
    space = disk_space(copy.folder)
    needed = size - os.fstat(copy.file.fileno()).st_size
    if space is None or space.fits(needed) or needed <= space.free // 2:
        return
    raise Refused(
        f"A temporary copy of the database needs {progress.size(size)}, which would leave too little of the "
        f"{progress.size(space.free)} that are free in {copy.folder}. Free some space, or set TMPDIR to another disk.",
        reason=Reason.NO_ROOM,
    )


def _copy_differences(source: LiveFile, copy: Scratch, size: int, stop: StopFlag) -> None:
    for offset in range(0, size, _CHUNK_BYTES):
        stop.check()
        chunk = source.read(min(_CHUNK_BYTES, size - offset), offset)
        if chunk != os.pread(copy.file.fileno(), len(chunk), offset):
            copy.file.seek(offset)
            copy.file.write(chunk)
    copy.file.truncate(size)
