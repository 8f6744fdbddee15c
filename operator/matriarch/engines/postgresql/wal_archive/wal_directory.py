"""What lies in a data directory for the archiver: files that are ready, their content, who the system is. Blocks."""

from __future__ import annotations

import os
import struct
import threading
from dataclasses import dataclass
from io import FileIO
from pathlib import Path

from matriarch.common.errors import Corrupt, Unavailable
from matriarch.engines.postgresql.wal_archive.names import WalName, parse
from matriarch.engines.postgresql.wal_archive.report import ArchiveReason
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import Switch, history_file, history_number, parse_history

_READY = ".ready"


@dataclass(frozen=True, slots=True)
class FileId:
    """Which file it was: a segment that was recycled or written again is another one."""

    device: int
    inode: int
    size: int
    changed_ns: int


class WalDirectory:
    """`pgdata` need not hold anything yet."""

    def __init__(self, pgdata: Path) -> None:
        self._pgdata = pgdata
        self._wal = pgdata / "pg_wal"
        self._buffers = threading.local()
        self._own = 0
        self._lock = threading.Lock()

    def system_identifier(self) -> int:
        """From pg_control, whose first field it is. Raises Unavailable where there is no data yet."""
        try:
            with (self._pgdata / "global" / "pg_control").open("rb") as file:
                raw = file.read(8)
        except OSError as error:
            raise Unavailable(f"the data directory cannot be read yet ({error.strerror})") from None
        if len(raw) != 8 or not any(raw):
            raise Corrupt(f"{self._pgdata}/global/pg_control is cut off")
        return int(struct.unpack("=Q", raw)[0])

    def own_system(self) -> int:
        """The system that was here when this was asked first. Raises Unavailable while there is no data, and with the
        reason OtherSystem for good once a clone or a Restore brought another: its files have a place of their own."""
        found = self.system_identifier()
        with self._lock:
            self._own = self._own or found
            if found != self._own:
                raise Unavailable(
                    f"the data directory holds database system {found} by now, in place of {self._own}",
                    reason=ArchiveReason.OTHER_SYSTEM,
                )
        return found

    def ready(self) -> dict[WalName, float]:
        """What PostgreSQL wants archived → since when (seconds since the epoch)."""
        found: dict[WalName, float] = {}
        try:
            with os.scandir(self._wal / "archive_status") as entries:
                for entry in entries:
                    if not entry.name.endswith(_READY):
                        continue
                    name = parse(entry.name.removesuffix(_READY))
                    if name is not None:
                        try:
                            found[name] = entry.stat().st_mtime
                        except FileNotFoundError:
                            continue  # archived since
        except FileNotFoundError:
            pass
        return found

    def identify(self, name: WalName) -> FileId | None:
        try:
            found = (self._wal / name.text).stat()
        except FileNotFoundError:
            return None
        return FileId(found.st_dev, found.st_ino, found.st_size, found.st_mtime_ns)

    def read(self, name: WalName) -> bytes | bytearray:
        """Its content; a segment's is valid until the same thread reads the next one. Raises Unavailable when it is
        gone."""
        try:
            with (self._wal / name.text).open("rb", buffering=0) as file:
                if os.fstat(file.fileno()).st_size != SEGMENT_SIZE:
                    return file.readall()
                return self._segment(file)
        except FileNotFoundError:
            raise Unavailable(f"{name} is not in pg_wal", reason=ArchiveReason.FILE_GONE) from None

    def _segment(self, file: FileIO) -> bytes | bytearray:
        """Into memory that the thread has already: 4096 fresh pages for each file cost as much as reading it."""
        buffer: bytearray | None = getattr(self._buffers, "segment", None)
        if buffer is None:
            buffer = self._buffers.segment = bytearray(SEGMENT_SIZE)
        view, done = memoryview(buffer), 0
        while done < SEGMENT_SIZE and (count := file.readinto(view[done:])):
            done += count
        return buffer if done == SEGMENT_SIZE else bytes(view[:done])

    def has_history(self, timeline: int) -> bool:
        """Whether the file is there and real: the agent also leaves tombstones, which name no parent."""
        return bool(self._line(timeline))

    def is_tombstone(self, name: WalName) -> bool:
        """A history of nothing. A replica that fetches one from its primary marks it like a real one."""
        return name.kind == "history" and self._line(name.timeline) == ()

    def goes_on_in(self, name: WalName) -> tuple[WalName, int] | None:
        """The segment that has all that counts of this one, where its timeline was left in its middle, and the LSN at
        which it was; else None.

        A replica that follows to the next timeline marks the segment in which the old one ended, as if it were full.
        What lies behind that end is not the same at two members: remains of recycled files, or what only an old
        primary wrote. The segment of the next timeline begins with the same bytes up to there.
        """
        newest = max((n for n in self._histories() if n > name.timeline and self.has_history(n)), default=0)
        found, left_at = None, 0
        for switch in self._line(newest) or ():
            parent = found.timeline if found is not None else name.timeline
            if switch.parent == parent and name.start < switch.lsn < name.end:
                found, left_at = WalName(segment_name(switch.timeline, name.start), "segment"), left_at or switch.lsn
        return (found, left_at) if found is not None else None

    def _histories(self) -> list[int]:
        with os.scandir(self._wal) as entries:
            return [n for entry in entries if (n := history_number(entry.name)) is not None]

    def _line(self, timeline: int) -> tuple[Switch, ...] | None:
        """None where there is no file that can be read."""
        try:
            return parse_history(timeline, (self._wal / history_file(timeline)).read_text())
        except (FileNotFoundError, ValueError):
            return None
