"""How far the WAL reaches of a standby that takes no connections, and perhaps never will by what is here.

It may lack WAL that a rewind needs. Or the WAL here ends while a transaction with more than 64 subtransactions runs
(savepoints, EXCEPTION blocks): a standby takes no connections until it knows of all of them, and that is in later WAL.
So nobody can be asked, and `pg_waldump` reads to the end as recovery does.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from matriarch.agent.postgres import files, processes, tools, wal_files
from matriarch.agent.postgres.base import DISK
from matriarch.agent.postgres.standby_repair import StandbyRepair
from matriarch.common.errors import Unavailable
from matriarch.postgres.lsn import format_lsn, parse_lsn, segment_name, segment_start
from matriarch.postgres.timeline import WalPosition

_STATISTICS = re.compile(r"^WAL statistics between \S+ and ([0-9A-F]+/[0-9A-F]+):", re.MULTILINE)
_FURTHEST = 128
"""Files before the one that is waited in. A record has 1 GiB at most, which is 64, and may begin in another."""


class WalDump(StandbyRepair):
    def sleeps_over(self) -> tuple[int, str] | None:
        """The startup process and the WAL file that it wants more of; None while it works, or there is none.

        It sleeps between its tries when it has replayed all that is here; to replay is to compute or to read.
        """
        for pid in self._children(processes.is_startup):
            process, wanted = processes.look(pid), processes.wanted_segment(processes.title(pid))
            if process is not None and process.state == "S" and wanted:
                return pid, wanted
        return None

    async def unasked_end(self, wanted: str, *, timeout: float = 30.0) -> WalPosition | None:
        """Where the WAL here ends, on its canonical timeline. `wanted`: the file that the startup process sleeps over.

        Call it after cut_stream(). None while a primary's crash is not recovered from: the control file says so, and a
        rewind would take what was not replayed yet for unchanged. Raises Unavailable.
        """
        control = await self.control_data()
        if control is None or not control.minimum_recovery_end:
            return None
        async with files.ends_within(timeout, "the end of the WAL that is here was not found"):
            before, read = 1, 0
            while before <= _FURTHEST:
                found = await files.in_thread(DISK, wal_files.around, self._pg_wal, wanted, before)
                if len(found) == read:
                    break
                if (end := await self._end_of(found, timeout)) is not None:
                    needed = WalPosition(control.minimum_recovery_timeline, control.minimum_recovery_end)
                    # A rewind holds pages up to there, so it is of that line, whether the WAL for it is here or not.
                    return await self._locate(end) if end >= needed.lsn else needed
                before, read = 2 * before, len(found)  # one long record is all that they hold
        msg = f"no WAL file before {format_lsn(segment_start(wanted))} holds a whole record"
        raise Unavailable(msg)

    async def _end_of(self, found: Sequence[Path], timeout: float) -> int | None:
        """Where the last valid record in these files ends; None without one.

        pg_waldump reads one timeline and recovery several, so it is given the files by names of one.
        """
        folder = self.paths.run / "wal"
        names = [segment_name(1, segment_start(file.name)) for file in found]
        await files.in_thread(DISK, _link, folder, dict(zip(names, found, strict=True)))
        argv = [self._tool("pg_waldump"), "--stats", f"--path={folder}", names[0], names[-1]]
        # It ends with an error where the WAL does, after it said how far it came.
        match = _STATISTICS.search((await tools.run(argv, timeout=timeout)).out)
        return None if match is None else parse_lsn(match[1])


def _link(folder: Path, wanted: dict[str, Path]) -> None:
    files.remove_tree(folder)
    folder.mkdir(mode=0o700)
    for name, file in wanted.items():
        (folder / name).symlink_to(file)
