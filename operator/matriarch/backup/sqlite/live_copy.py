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
from matriarch.common.cancellation import StopFlag
from matriarch.common.scratch import require_scratch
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
            require_scratch(copy.folder, size - os.fstat(copy.file.fileno()).st_size)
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


def _copy_differences(source: LiveFile, copy: Scratch, size: int, stop: StopFlag) -> None:
    for offset in range(0, size, _CHUNK_BYTES):
        stop.check()
        chunk = source.read(min(_CHUNK_BYTES, size - offset), offset)
        if chunk != os.pread(copy.file.fileno(), len(chunk), offset):
            copy.file.seek(offset)
            copy.file.write(chunk)
    copy.file.truncate(size)
