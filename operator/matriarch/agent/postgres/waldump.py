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
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.decide.replica_cluster.unshared_writes import RecordTally, UnsharedWrites, fork_lsn
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, parse_lsn, segment_name, segment_start
from matriarch.postgres.timeline import Switch, WalPosition, history_file, parse_history

_STATISTICS = re.compile(r"^WAL statistics between \S+ and ([0-9A-F]+/[0-9A-F]+):", re.MULTILINE)
_SCAN_TIMEOUT = 120.0  # seconds
_MAX_SEARCHED_SEGMENTS = 128
"""Maximum number of segments to search before the awaited one. A record is at most 1 GiB, or 64 segments, and may begin
in an earlier segment.
"""


class WalDump:
    """Read the local WAL: where it ends, and what a former primary site has in it that its source lacks."""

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

    async def unshared_writes(self, end: WalPosition, source_line: Sequence[Switch]) -> UnsharedWrites:
        """Return what the local WAL up to `end` has committed since it left the history `source_line`."""
        tally = RecordTally()
        folder = self._handle.paths.run / "unshared-wal"
        try:
            start, segments = await files.in_thread(DISK_TIMEOUT, _since_fork, self._handle.pg_wal, end, source_line)
            await files.in_thread(DISK_TIMEOUT, _link, folder, segments)
            bounds = f"--start={format_lsn(start)}", f"--end={format_lsn(end.lsn)}"
            argv = [self._handle.tool("pg_waldump"), f"--path={folder}", "--timeline=1", *bounds]
            is_complete = (await tools.run(argv, timeout=_SCAN_TIMEOUT, on_output=tally.add)).status == 0
        except (OSError, ValueError, MatriarchError):
            is_complete = False
        return tally.found if is_complete else max(tally.found, UnsharedWrites.UNKNOWN)


def _since_fork(pg_wal: Path, end: WalPosition, source_line: Sequence[Switch]) -> tuple[int, dict[str, Path]]:
    """Return the fork, and the segments from there to `end` under timeline 1 names. Raises OSError and ValueError."""
    own_line = (
        () if end.timeline == 1 else parse_history(end.timeline, (pg_wal / history_file(end.timeline)).read_text())
    )
    start = fork_lsn(end, own_line, source_line)
    segments = {}
    for lsn in range(start - start % SEGMENT_SIZE, end.lsn + 1, SEGMENT_SIZE):
        # The first segment of a timeline also has its parent's records.
        timeline = max([1, *(switch.timeline for switch in own_line if switch.lsn < lsn + SEGMENT_SIZE)])
        segments[segment_name(1, lsn)] = pg_wal / segment_name(timeline, lsn)
    return start, segments


def _link(folder: Path, wanted: dict[str, Path]) -> None:
    files.remove_tree(folder)
    folder.mkdir(mode=0o700)
    for name, file in wanted.items():
        (folder / name).symlink_to(file)
