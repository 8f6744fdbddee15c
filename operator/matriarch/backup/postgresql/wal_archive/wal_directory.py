"""Read a data directory for the archiver: the ready files, their content and the system identifier.

All calls block.
"""

from __future__ import annotations

import os
import struct
import threading
from dataclasses import dataclass
from io import FileIO
from pathlib import Path

from matriarch.backup.postgresql.wal_archive.names import WalName, parse
from matriarch.backup.postgresql.wal_archive.quarantine import Quarantine
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.backup.postgresql.wal_archive.segment import finished_length
from matriarch.common.errors import Corrupt, Unavailable
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import Switch, history_file, history_number, parse_history

_READY = ".ready"
_EMPTY_PAGE = bytes(PAGE_SIZE)


@dataclass(frozen=True, slots=True)
class FileId:
    """The identity of a file. It changes when a segment is recycled or rewritten."""

    device: int
    inode: int
    size: int
    changed_ns: int


class WalDirectory:
    """The pg_wal of a data directory. `pgdata` may still be empty."""

    def __init__(self, pgdata: Path) -> None:
        self._pgdata = pgdata
        self._wal = pgdata / "pg_wal"
        self.quarantine = Quarantine(pgdata.parent / "damaged-wal")  # outside the data, so that no backup has it
        self._buffers = threading.local()
        self._has_buffers = False
        self._first_identifier = 0
        self._lock = threading.Lock()

    def system_identifier(self) -> int:
        """Read the system identifier, the first field of pg_control. Raises Unavailable if there is no data yet."""
        try:
            with (self._pgdata / "global" / "pg_control").open("rb") as file:
                raw = file.read(8)
        except FileNotFoundError:
            raise Unavailable("the data directory cannot be read yet", reason=ArchiveReason.NOT_STARTED) from None
        except OSError as error:
            raise Unavailable(f"the data directory cannot be read yet ({error.strerror})") from None
        if len(raw) != 8 or not any(raw):
            raise Corrupt(f"{self._pgdata}/global/pg_control is truncated")
        return int(struct.unpack("=Q", raw)[0])

    def own_system(self) -> int:
        """Return the system identifier, and check that it has not changed since the first call.

        Raises Unavailable while there is no data. Once a clone or Restore has brought another database system, it keeps
        raising Unavailable (OtherSystem), because that system's WAL belongs under another prefix.
        """
        identifier = self.system_identifier()
        with self._lock:
            self._first_identifier = self._first_identifier or identifier
            if identifier != self._first_identifier:
                raise Unavailable(
                    f"the data directory now holds database system {identifier} instead of {self._first_identifier}",
                    reason=ArchiveReason.OTHER_SYSTEM,
                )
        return identifier

    def ready(self) -> dict[WalName, float]:
        """Return the files that are ready for archiving, each with the Unix time at which it became ready."""
        ready_files: dict[WalName, float] = {}
        try:
            with os.scandir(self._wal / "archive_status") as entries:
                for entry in entries:
                    if not entry.name.endswith(_READY):
                        continue
                    name = parse(entry.name.removesuffix(_READY))
                    if name is not None:
                        try:
                            ready_files[name] = entry.stat().st_mtime
                        except FileNotFoundError:
                            continue  # Archived in the meantime.
        except FileNotFoundError:
            pass
        return ready_files

    def segments(self) -> set[WalName]:
        """Return all files that are named like a segment, including those that were recycled for future WAL."""
        return {name for path in self._wal.iterdir() if (name := parse(path.name)) and name.kind == "segment"}

    def identify(self, name: WalName) -> FileId | None:
        try:
            stat = (self._wal / name.text).stat()
        except FileNotFoundError:
            return None
        return FileId(stat.st_dev, stat.st_ino, stat.st_size, stat.st_mtime_ns)

    def read(self, name: WalName) -> bytes | bytearray:
        """Return a file's content. Raises Unavailable if the file is gone.

        A segment's buffer is valid only until the same thread reads the next segment. The padding after a switch
        record is returned as zeros. If a crash interrupted the switch, each instance has other recycled bytes there,
        and the copies would look like a split brain.
        """
        try:
            with (self._wal / name.text).open("rb", buffering=0) as file:
                if os.fstat(file.fileno()).st_size != SEGMENT_SIZE:
                    return file.readall()
                return self._segment(name, file)
        except FileNotFoundError:
            raise Unavailable(f"{name} is not in pg_wal", reason=ArchiveReason.FILE_GONE) from None

    def _segment(self, name: WalName, file: FileIO) -> bytes | bytearray:
        """Read a segment into the thread's reusable buffer. 4096 fresh pages would cost as much as the read."""
        buffer: bytearray | None = getattr(self._buffers, "segment", None)
        if buffer is None:
            buffer = self._buffers.segment = bytearray(SEGMENT_SIZE)
            self._has_buffers = True
        view = memoryview(buffer)
        bytes_read = 0
        while bytes_read < SEGMENT_SIZE and (count := file.readinto(view[bytes_read:])):
            bytes_read += count
        if bytes_read != SEGMENT_SIZE:
            return bytes(view[:bytes_read])
        if name.kind == "segment" and (length := finished_length(name, buffer)):
            for offset in range(length, SEGMENT_SIZE, PAGE_SIZE):
                view[offset : offset + PAGE_SIZE] = _EMPTY_PAGE
        return buffer

    def drop_buffers(self) -> bool:
        """Free every thread's buffer once it is out of use, and return whether there were any."""
        had_buffers = self._has_buffers
        self._has_buffers = False
        self._buffers = threading.local()
        return had_buffers

    def read_part(self, name: WalName, start: int, end: int) -> bytes:
        """Return the WAL between two LSNs of a segment that is still being written. Raises OSError."""
        with (self._wal / name.text).open("rb") as file:
            file.seek(start - name.start)
            return file.read(max(0, end - start))

    def forget_archived(self, name: WalName) -> None:
        """Remove the mark that lets a checkpoint recycle the segment."""
        (self._wal / "archive_status" / f"{name}.done").unlink(missing_ok=True)

    def has_history(self, timeline: int) -> bool:
        """Return whether a real history file exists. The agent also writes tombstones, which name no parent."""
        return bool(self.history(timeline))

    def is_tombstone(self, name: WalName) -> bool:
        """Return whether the file is a tombstone history. A replica marks those as ready, like real ones."""
        return name.kind == "history" and self.history(name.timeline) == ()

    def superseding_segment(self, name: WalName) -> tuple[WalName, int] | None:
        """If the timeline ended inside this segment, return the segment that supersedes it and the switch LSN.

        A replica that follows a timeline switch marks the old timeline's last segment as ready, as if it were full. The
        bytes after the switch differ between members: they are remains of recycled files, or WAL that only the old
        primary wrote. The next timeline's segment has the same bytes up to the switch. Returns None for any other
        segment.
        """
        successor = None
        switch_lsn = 0
        for switch in self._newest_history():
            parent = successor.timeline if successor is not None else name.timeline
            if switch.parent == parent and name.start < switch.lsn < name.end:
                successor = WalName(segment_name(switch.timeline, name.start), "segment")
                switch_lsn = switch_lsn or switch.lsn
        return (successor, switch_lsn) if successor is not None else None

    def is_past_timeline_end(self, name: WalName) -> bool:
        """Return whether the segment starts at or after the end of its timeline, so that no recovery reads it."""
        if not name.holds_wal:
            return False
        return any(switch.parent == name.timeline and switch.lsn <= name.start for switch in self._newest_history())

    def _newest_history(self) -> tuple[Switch, ...]:
        for timeline in sorted(self._histories(), reverse=True):
            if history := self.history(timeline):
                return history
        return ()

    def _histories(self) -> list[int]:
        with os.scandir(self._wal) as entries:
            return [timeline for entry in entries if (timeline := history_number(entry.name)) is not None]

    def history(self, timeline: int) -> tuple[Switch, ...] | None:
        """Return the timeline's history, or None if its file is missing or invalid."""
        try:
            return parse_history(timeline, (self._wal / history_file(timeline)).read_text())
        except (FileNotFoundError, ValueError):
            return None
