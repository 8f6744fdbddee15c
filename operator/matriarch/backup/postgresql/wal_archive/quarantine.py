"""Keep damaged WAL files on the volume, so that archiving can continue without them. All calls block.

PostgreSQL recycles a file once it is acknowledged. The copy lets an expert salvage its records, or find the cause.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

from matriarch.backup.postgresql.wal_archive.names import WalName, parse
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.common.errors import Refused
from matriarch.common.files import fsync

MAX_FILES = 8
"""With more damage than this, the volume is failing. Archiving then stops, instead of passing over all new WAL."""


class Quarantine:
    def __init__(self, path: Path) -> None:
        self.path = path

    def files(self) -> dict[WalName, float]:
        """Return the kept files, each with the Unix time at which it was added."""
        files = {}
        for path in sorted(self.path.glob("*")):
            if (name := parse(path.name)) is not None:
                with contextlib.suppress(FileNotFoundError):
                    files[name] = path.stat().st_mtime
        return files

    def keep(self, name: WalName, data: bytes | bytearray) -> None:
        """Write a durable copy. Raises Refused (BadSegment) if that is not possible."""
        if len(self.files().keys() - {name}) >= MAX_FILES:
            raise Refused(
                f"{name} is damaged, and {self.path} already holds {MAX_FILES} damaged files. Check the volume, "
                "and then move them away.",
                reason=ArchiveReason.BAD_SEGMENT,
            )
        copy = self.path / name.text
        try:
            self.path.mkdir(mode=0o700, exist_ok=True)
            copy.write_bytes(data)
            fsync(copy, self.path, self.path.parent)
        except OSError as error:
            message = f"{name} is damaged, and cannot be copied to {self.path}: {error.strerror}."
            raise Refused(message, reason=ArchiveReason.BAD_SEGMENT) from None

    def remove(self, name: WalName) -> None:
        (self.path / name.text).unlink(missing_ok=True)
