"""Find the end of WAL with `pg_waldump` when the standby does not accept connections.

The local WAL alone may never be enough for a standby to accept connections. It may lack WAL that it needs after a
rewind. Or its WAL may end inside a transaction with more than 64 subtransactions (savepoints, EXCEPTION blocks), and
hot standby cannot start until later WAL accounts for all of them. SQL is unavailable in both cases, so `pg_waldump`
reads to the end of the WAL as recovery would.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from matriarch.agent.postgres import files, processes, tools, wal_files
from matriarch.agent.postgres.datadir import DataDirectory
from matriarch.agent.postgres.handle import DISK_TIMEOUT, ServerHandle
from matriarch.agent.postgres.replication.following import Following
from matriarch.common.errors import Unavailable
from matriarch.postgres.lsn import format_lsn, parse_lsn, segment_name, segment_start
from matriarch.postgres.timeline import WalPosition

_STATISTICS = re.compile(r"^WAL statistics between \S+ and ([0-9A-F]+/[0-9A-F]+):", re.MULTILINE)
_MAX_SEARCHED_SEGMENTS = 128
"""Maximum number of segments to search before the awaited one. A record is at most 1 GiB, or 64 segments, and may begin
in an earlier segment.
"""


class WalDump:
    """Find the end of WAL when the standby does not accept connections."""

    def __init__(self, handle: ServerHandle, datadir: DataDirectory, following: Following) -> None:
        self._handle = handle
        self._datadir = datadir
        self._following = following

    def awaited_segment(self) -> tuple[int, str] | None:
        """Return the PID of the startup process and the WAL segment that it is waiting for.

        Return None if the process is busy or does not exist. It sleeps between retries once it has replayed all local
        WAL, whereas during replay it is running or in disk I/O.
        """
        for pid in self._handle.children(processes.is_startup):
            process = processes.read_process(pid)
            wanted = processes.wanted_segment(processes.title(pid))
            if process is not None and process.state == "S" and wanted:
                return pid, wanted
        return None

    async def find_end_of_wal(self, wanted: str, *, timeout: float = 30.0) -> WalPosition | None:
        """Return the end of the local WAL on its canonical timeline, without connecting to the server.

        `wanted` is the segment that the startup process is waiting for. Call this after `cut_stream()`. Return None
        while the control file shows that a crashed primary has not finished recovery, because a rewind would treat
        changes that were not yet replayed as absent. Raise Unavailable if the end cannot be found.
        """
        control = await self._datadir.control_data()
        if control is None or not control.minimum_recovery_end:
            return None
        async with files.ends_within(timeout, "the end of the local WAL was not found"):
            before = 1
            read = 0
            while before <= _MAX_SEARCHED_SEGMENTS:
                segments = await files.in_thread(
                    DISK_TIMEOUT, wal_files.segments_around, self._handle.pg_wal, wanted, before
                )
                if len(segments) == read:
                    break
                if (end := await self._end_of(segments, timeout)) is not None:
                    needed = WalPosition(control.minimum_recovery_timeline, control.minimum_recovery_end)
                    # A rewound directory has pages up to the minimum recovery point. It therefore belongs to that
                    # timeline even if the WAL for it is missing.
                    return await self._following.locate_lsn(end) if end >= needed.lsn else needed
                before, read = 2 * before, len(segments)  # these segments contain only part of one long record
        msg = f"no WAL segment before {format_lsn(segment_start(wanted))} contains a complete record"
        raise Unavailable(msg)

    async def _end_of(self, found: Sequence[Path], timeout: float) -> int | None:
        """Return the end LSN of the last valid record in these segments, or None if there is none.

        Recovery crosses timelines but pg_waldump reads only one, so the segments are linked under timeline 1 names.
        """
        folder = self._handle.paths.run / "wal"
        names = [segment_name(1, segment_start(file.name)) for file in found]
        await files.in_thread(DISK_TIMEOUT, _link, folder, dict(zip(names, found, strict=True)))
        argv = [self._handle.tool("pg_waldump"), "--stats", f"--path={folder}", names[0], names[-1]]
        # pg_waldump always fails at the end of the WAL, but prints the range that it read first.
        match = _STATISTICS.search((await tools.run(argv, timeout=timeout)).out)
        return None if match is None else parse_lsn(match[1])


def _link(folder: Path, wanted: dict[str, Path]) -> None:
    files.remove_tree(folder)
    folder.mkdir(mode=0o700)
    for name, file in wanted.items():
        (folder / name).symlink_to(file)
