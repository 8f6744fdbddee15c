"""Clone a data directory from another server, or rewind it to the point where the timelines diverged.

If either is killed, it leaves the previous directory or one that can start as a standby.

pg_rewind keeps WAL from the record of the last common checkpoint onward (parsexlog.c in PostgreSQL 17). Recovery starts
earlier, at that checkpoint's redo point, and the source may have removed those segments long ago. They are therefore
hard-linked during the rewind, and missing ones are put back afterwards. The functions that do so block on the disk.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

from matriarch.agent.postgres import files, processes, tls_files, tools, wal_files
from matriarch.agent.postgres.datadir import DataDirectory
from matriarch.agent.postgres.facts import CloneProgress, RewindResult
from matriarch.agent.postgres.handle import DISK_TIMEOUT, ServerHandle
from matriarch.agent.postgres.lifecycle import Lifecycle
from matriarch.agent.postgres.stalls import unless_stalled
from matriarch.agent.postgres.wal_spool import WAL_REMOVED, WalSpool, reserved_space
from matriarch.agent.postgres.waldump import WalDump
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.files import fsync
from matriarch.postgres.conninfo import CLONE_ROLE, REWIND_ROLE, Upstream, tool_conninfo
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_start
from matriarch.postgres.source_conninfo import source_tool_conninfo

log = logging.getLogger(__name__)

STATUS = "archive_status"
_COPY_SECONDS = 20.0


def preserve_wal(pg_wal: Path, folder: Path) -> frozenset[str]:
    """Save every WAL segment in `folder`, and return the names of those not yet archived.

    `folder` must be on the same volume. If the file system has no hard links, no segments are saved, which is enough
    for most rewinds.
    """
    files.remove_tree(folder)
    folder.mkdir(0o700)
    try:
        for name in _segments(pg_wal):
            os.link(pg_wal / name, folder / name)
        _replace_links_with_copies(folder)
    except OSError as e:
        log.warning("cannot preserve WAL segments for the rewind: %s", e)
    return frozenset(name for name in _segments(pg_wal) if _awaits_archiving(pg_wal, name))


def _replace_links_with_copies(folder: Path) -> None:
    """Copy the written segments, oldest first, within a time limit and a third of the free space.

    pg_rewind truncates a file that the source also has before it fetches it, and with it every link. If a checkpoint on
    the source removes that segment meanwhile, only a copy still has the WAL.
    """
    deadline = time.monotonic() + _COPY_SECONDS
    copy = folder / "copy"
    written = [name for name in sorted(_segments(folder)) if _is_written(folder / name)]
    for name in written[: shutil.disk_usage(folder).free // 3 // SEGMENT_SIZE]:
        if time.monotonic() > deadline:
            return
        shutil.copy(folder / name, copy)
        copy.replace(folder / name)


def _is_written(segment: Path) -> bool:
    start = segment_start(segment.name)
    return wal_files.page_address(segment, start) == start


def _awaits_archiving(pg_wal: Path, name: str) -> bool:
    """A crash during a segment switch leaves a segment without any mark. A recycled file has none either."""
    if (pg_wal / STATUS / f"{name}.ready").exists():
        return True
    return not (pg_wal / STATUS / f"{name}.done").exists() and _is_written(pg_wal / name)


def restore_preserved_wal(pgdata: Path, folder: Path, waiting: frozenset[str] = frozenset()) -> tuple[str, ...]:
    """Restore saved WAL segments that the rewound directory needs but lacks, and return their names.

    Only segments that lie entirely within the source's history qualify. Segments in `waiting` (not yet archived) are
    also restored and marked `.ready` again. pg_rewind replaces their archive status, and the source may have been
    cloned after they were written, in which case no other instance would archive them.
    """
    pg_wal = pgdata / "pg_wal"
    begins = wal_files.backup_start_segment(pgdata)
    left_at = {switch.parent: switch.lsn for switch in wal_files.newest_history(pg_wal)}
    missing: list[str] = []
    first = segment_start(begins) if begins is not None else 0
    present = set(_segments(pg_wal))
    for name in sorted(_segments(folder)):
        end = segment_start(name) + SEGMENT_SIZE
        if end > left_at.get(int(name[:8], 16), 0):
            continue
        if name not in present and (0 < first < end or name in waiting):
            fsync(folder / name)
            os.link(folder / name, pg_wal / name)
            missing.append(name)
        if name in waiting:
            (pg_wal / STATUS / f"{name}.done").unlink(missing_ok=True)
            (pg_wal / STATUS / f"{name}.ready").touch()
    fsync(pg_wal)
    return tuple(missing)


def mark_wal_unarchived(pgdata: Path) -> None:
    """Mark all WAL in a new clone as not yet archived.

    pg_basebackup marks the WAL that it streams as archived, although it may not be. The archiver detects which segments
    are already stored.
    """
    for mark in (pgdata / "pg_wal" / STATUS).glob("*.done"):
        mark.rename(mark.with_suffix(".ready"))


def _segments(folder: Path) -> list[str]:
    return [name for name in os.listdir(folder) if len(name) == 24]  # noqa: PTH208 - only the names are needed


_PROGRESS = re.compile(r"(\d+)/(\d+) kB")  # both tools print `12345/67890 kB (18%)`

Progress = Callable[[CloneProgress], None]

_REMOVAL_TIMEOUT = 120.0  # seconds to remove a directory with many files
_READY_TIMEOUT = 30.0  # seconds to wait for connections before checking whether replay is still running
_RESTARTPOINT_TIMEOUT = 3600.0  # seconds to write shared_buffers; an idle checkpointer also wakes up now and then
_IDLE_POLL_INTERVAL = 2.0  # seconds between the two polls that must agree for replay to count as idle
_QUERY_TIMEOUT = 2.0  # seconds for the source to answer a query before a rewind
_CHECKPOINT_TIMEOUT = 5.0  # seconds that a member waits for a checkpoint on its source
_CHECKPOINT_INTERVAL = 60.0  # seconds between checkpoint requests; a request stays active after the client disconnects
_NO_CONNECTION = 2  # psql's exit status for a failed connection

_HAS_BEGUN = """
SELECT CASE WHEN pg_is_in_recovery() THEN true
            ELSE left(pg_walfile_name(pg_current_wal_insert_lsn()), 8) = lpad(upper(to_hex(timeline_id)), 8, '0') END
  FROM pg_control_checkpoint()
"""


class CloneOutOfSpace(Unavailable):
    """The data and the WAL that was written during the copy did not fit on the volume."""


class Cloning:
    """Clone and rewind the data directory."""

    def __init__(self, handle: ServerHandle, datadir: DataDirectory, lifecycle: Lifecycle, waldump: WalDump) -> None:
        self._handle = handle
        self._datadir = datadir
        self._lifecycle = lifecycle
        self._waldump = waldump
        # The source whose requested checkpoint is still running, and the earliest time for another request.
        self._pending_checkpoint = ("", 0.0)

    async def clone(
        self,
        source: Upstream,
        *,
        progress: Progress | None = None,
        keep_old: bool = True,
        stall: float = 120.0,
        volume: int = 0,
        delayed: bool = False,
    ) -> None:
        """Replace the data directory with a base backup of `source`, verified against its manifest.

        The member's slot must already exist on the source, because it retains the WAL that the clone will request. The
        call can be restarted safely at any point. The current directory is kept until the clone is verified. With
        `keep_old=False`, for volumes that cannot hold both, it is removed first.

        WAL keeps arriving after the call, until the clone streams (see `wal_spool`). `volume` is the size of its volume
        in bytes. A `delayed` replica relies on its slot instead, because its replay would never catch up.

        Raise Refused while a server is running, Unavailable after `stall` seconds without progress, and Corrupt if the
        clone differs from what the source sent.
        """
        await self._datadir.assert_stopped("clone")
        await self.assert_no_tablespaces()
        await self._datadir.kill_orphaned_tools()
        await files.in_thread(DISK_TIMEOUT, tls_files.copy_tls, self._handle.paths)
        new = self._datadir.sibling("new")
        for folder in (new, self._datadir.sibling("wal")):
            await files.in_thread(stall, files.remove_tree, folder)
        conninfo = await self._conninfo(source, role=CLONE_ROLE, database=None, purpose="clone")
        if not keep_old:
            await self._assert_source_accepts_clone(source, conninfo)
            await files.in_thread(stall, self._remove_data)
        spool = WalSpool(
            self._datadir.sibling("spool"),
            [self._handle.tool("pg_receivewal", for_new_data=True), f"--dbname={conninfo}"],
            slot=source.slot,
            reserve=reserved_space(volume),
            replay_lsn=self._replay_lsn,
        )
        self._handle.wal_spool = spool
        async with _removed_if_it_fails(new, stall):
            await self._copy_into(new, source, conninfo, stall, progress)
            try:
                if not delayed:
                    await spool.start(new / "pg_wal")
                await _unless_wal_is_lost(self._verify_and_sync(new, source, stall, progress), spool, source)
            except BaseException:
                await spool.stop()
                raise
        # All files have been synced, so this rename is the commit point of the clone.
        await files.in_thread(DISK_TIMEOUT, files.rename_durably, new, self._datadir.sibling("ready"))
        self._handle.stream = None
        self._handle.is_primary = False
        await files.in_thread(stall, self._datadir.complete_renames)
        if not spool.has_backlog:
            await spool.stop()  # PostgreSQL will ask for the slot at once

    @property
    def is_catching_up(self) -> bool:
        """Whether a new clone is still replaying the WAL that arrived before it could stream."""
        return self._handle.wal_spool is not None and self._handle.wal_spool.is_running

    def _replay_lsn(self) -> int:
        """Return the start of the segment that is being replayed or awaited, or 0. This needs no connection."""
        for pid in self._handle.children(processes.is_startup):
            if segment := processes.wanted_segment(processes.title(pid)):
                return segment_start(segment)
        return 0

    async def _copy_into(
        self, new: Path, source: Upstream, conninfo: str, stall: float, progress: Progress | None
    ) -> None:
        # Page checksums are not verified, because one bad page on the source would fail every clone after the whole
        # transfer. The manifest verifies the transfer, and physical backups verify the pages.
        copy = [
            self._handle.tool("pg_basebackup", for_new_data=True),
            f"--pgdata={new}",
            f"--dbname={conninfo}",
            "--wal-method=stream",
            "--checkpoint=fast",
            "--no-verify-checksums",
            "--progress",
            "--no-password",
            "--status-interval=1",
            "--no-sync",
            f"--label=clone of {self._handle.identity.instance}",
        ]
        # Stream through the member's own slot. That advances it to the end of the clone's WAL, instead of leaving it
        # where it was created, possibly hours earlier.
        slot = [f"--slot={source.slot}"] if source.slot else []
        done = await tools.run([*copy, *slot], stall=stall, on_line=_reporter("copy", progress))
        # the slot is missing, or held by a dead stream
        if slot and done.status != 0 and "replication slot" in done.err:
            await files.in_thread(stall, files.remove_tree, new)
            done = await tools.run(copy, stall=stall, on_line=_reporter("copy", progress))
        if done.status == 0:
            return
        if "No space left on device" in done.err:
            raise CloneOutOfSpace(
                f"the volume cannot hold a clone of {source.instance} and the WAL that is written during the copy; "
                "raise spec.storage.size"
            )
        if WAL_REMOVED in done.err or await self._is_slot_lost(source, conninfo):
            raise _wal_lost_error(source)
        raise Unavailable(f"{source.instance} could not be cloned: {done.error_line}")

    async def _is_slot_lost(self, source: Upstream, conninfo: str) -> bool:
        """Ask the source, because the client of an invalidated slot sees only that its connection was terminated."""
        if not source.slot:
            return False
        psql = [self._handle.tool("psql"), "-XAt", "--no-password", f"--dbname={conninfo} replication=true"]
        with suppress(Unavailable):
            done = await tools.run([*psql, f"--command=READ_REPLICATION_SLOT {source.slot}"], timeout=_QUERY_TIMEOUT)
            return done.out.strip() == "physical||"  # it has no restart LSN
        return False

    async def _verify_and_sync(self, new: Path, source: Upstream, stall: float, progress: Progress | None) -> None:
        verify = [self._handle.tool("pg_verifybackup", for_new_data=True), "--progress", str(new)]
        done = await tools.run(verify, stall=stall, on_line=_reporter("verify", progress), scans_wal=True)
        if done.status != 0:
            msg = f"the clone of {source.instance} is damaged: {done.error_line}"
            raise Corrupt(msg)
        await files.in_thread(_REMOVAL_TIMEOUT, mark_wal_unarchived, new)
        # pg_basebackup could sync the files itself, but it receives no WAL while it does.
        sync = [self._handle.tool("initdb", for_new_data=True), "--sync-only", str(new)]
        done = await tools.run(sync, timeout=tools.FINAL_STALL_TIMEOUT)
        if done.status != 0:
            raise Unavailable(f"the clone of {source.instance} could not be written to disk: {done.error_line}")

    async def assert_no_tablespaces(self) -> None:
        """Raise Unavailable if the data directory has tablespaces.

        pg_basebackup writes a tablespace to the same path as on the source, and requires that directory to be empty.
        """
        if await self._datadir.has_tablespaces():
            msg = (
                "cannot re-clone: the local data has a tablespace whose files would conflict with the clone. "
                "Once the primary has no tablespaces, delete this instance's volume"
            )
            raise Unavailable(msg)

    def _remove_data(self) -> None:
        """Remove the data directory. Rename it first, so that what a crash leaves cannot be mistaken for valid data."""
        new = self._datadir.sibling("new")
        # Otherwise a restart would rename a leftover `pgdata.old` to `pgdata`.
        files.remove_tree(self._datadir.sibling("old"))
        files.remove_tree(new)
        if self._handle.paths.pgdata.exists():
            files.rename_durably(self._handle.paths.pgdata, new)
            files.remove_tree(new)

    async def _assert_source_accepts_clone(self, source: Upstream, conninfo: str) -> None:
        """Check that the source accepts a replication connection and has a free WAL sender.

        This runs before the only local copy of the data is removed.
        """
        psql = [self._handle.tool("psql"), "--no-psqlrc", "--no-password", "--command=IDENTIFY_SYSTEM"]
        done = await tools.run([*psql, f"--dbname={conninfo} replication=true"], timeout=30.0)
        if done.status != 0:
            msg = f"cannot start a clone from {source.instance}, so the local data is kept: {done.error_line}"
            raise Unavailable(msg)

    async def replace_with(self, make: Callable[[Path], Awaitable[None]]) -> None:
        """Replace the data directory as `clone()` does, with a copy that `make` produces.

        `make` receives an empty directory, and must fill and sync it. Processes that it starts must use that directory
        as their working directory, so that a restarted agent can find and kill them.
        """
        await self._datadir.assert_stopped("fill")
        await self._datadir.kill_orphaned_tools()
        new = self._datadir.sibling("new")
        await files.in_thread(_REMOVAL_TIMEOUT, files.remove_tree, new)
        await files.in_thread(DISK_TIMEOUT, new.mkdir, 0o700)
        async with _removed_if_it_fails(new, _REMOVAL_TIMEOUT):
            await make(new)
        await files.in_thread(DISK_TIMEOUT, files.rename_durably, new, self._datadir.sibling("ready"))
        self._handle.stream = None
        self._handle.is_primary = False
        await files.in_thread(_REMOVAL_TIMEOUT, self._datadir.complete_renames)

    async def rewind(self, source: Upstream, *, timeout: float = 300.0) -> RewindResult:
        """Use pg_rewind to undo the changes made here after the source's timeline forked.

        A dry run comes first. If the real run fails after it has started to change files, the directory can never be
        started and must be re-cloned. `timeout` is the limit in seconds for each period without progress, also in
        the preceding recovery. Raise Refused while a server is running.
        """
        await self._datadir.assert_stopped("rewind")
        await self._datadir.kill_orphaned_tools()
        marker = self._datadir.sibling("rewinding")
        if await files.in_thread(DISK_TIMEOUT, marker.exists):
            return RewindResult(done=False, unusable=True, reason="an earlier rewind did not finish")
        if problem := await self._ensure_clean_shutdown(timeout):
            return RewindResult(done=False, reason=problem)
        await files.in_thread(DISK_TIMEOUT, tls_files.copy_tls, self._handle.paths)
        conninfo = await self._conninfo(source, role=REWIND_ROLE, database="postgres", purpose="rewind")
        argv = [
            self._handle.tool("pg_rewind"),
            f"--target-pgdata={self._handle.paths.pgdata}",
            f"--source-server={conninfo}",
            "--no-ensure-shutdown",
            "--progress",
        ]
        tried = await _run_pg_rewind([*argv, "--dry-run"], timeout)
        if not tried.done or tried.needless:
            return tried
        kept = self._datadir.sibling("wal")
        try:
            waiting = await files.in_thread(_REMOVAL_TIMEOUT, preserve_wal, self._handle.pg_wal, kept)
            await files.in_thread(DISK_TIMEOUT, files.write_durably, marker, f"from {source.instance}\n")
            self._handle.stream = None
            result = await _run_pg_rewind(argv, timeout)
            if not result.done and not result.refused:
                return replace(result, unusable=True)
            if result.done and not result.needless:
                restored = await files.in_thread(
                    _REMOVAL_TIMEOUT, restore_preserved_wal, self._handle.paths.pgdata, kept, waiting
                )
                log.info("rewind finished; restored %d required WAL files", len(restored))
            await files.in_thread(DISK_TIMEOUT, files.remove_durably, marker)
        finally:
            with suppress(Unavailable):
                await files.in_thread(_REMOVAL_TIMEOUT, files.remove_tree, kept)
        return result

    async def rewind_blocker(self, source: Upstream) -> str:
        """Return why a rewind from `source` must wait, or an empty string if it can start.

        A rewind must wait for the source's first checkpoint after its promotion, and this method requests an immediate
        one. An earlier rewind would start recovery at the source's last restartpoint (`perform_rewind` in pg_rewind.c
        of PostgreSQL 17), and that checkpoint removes the WAL it needs. Call this while the local server is still
        running, so that it can vote in the meantime.

        The result is also empty if the role may not query or request the checkpoint, because an early rewind can still
        succeed. Raise Unavailable if the source does not currently accept connections.
        """
        await files.in_thread(DISK_TIMEOUT, tls_files.copy_tls, self._handle.paths)
        conninfo = await self._conninfo(source, role=REWIND_ROLE, database="postgres", purpose="rewind")
        psql = [self._handle.tool("psql"), "--no-psqlrc", "--no-password", "-At", f"--dbname={conninfo}"]
        done = await tools.run([*psql, f"--command={_HAS_BEGUN}"], timeout=_QUERY_TIMEOUT)
        if done.status == 0 and done.out.strip() == "f":
            early = f"{source.instance} was just promoted and has not finished its first checkpoint"
            now = asyncio.get_running_loop().time()
            if self._pending_checkpoint[0] == source.instance and now < self._pending_checkpoint[1]:
                return early
            try:
                done = await tools.run([*psql, "--command=CHECKPOINT"], timeout=_CHECKPOINT_TIMEOUT)
            except Unavailable:  # the checkpoint continues on the source
                self._pending_checkpoint = (source.instance, now + _CHECKPOINT_INTERVAL)
                return early
        if done.status == _NO_CONNECTION and not any(words in done.err for words in _PERMANENT_ERRORS):
            raise Unavailable(f"{source.instance} does not accept connections for a rewind")
        return ""

    async def _conninfo(self, source: Upstream, *, role: str, database: str | None, purpose: str) -> str:
        if not source.outside:
            return tool_conninfo(
                source, role=role, database=database, purpose=purpose, tls_folder=str(self._handle.paths.tls)
            )
        present = await self.copy_source_keys()
        return source_tool_conninfo(
            source, purpose=purpose, folder=str(self._handle.paths.source_keys), present=present, database=database
        )

    async def copy_source_keys(self) -> tuple[str, ...]:
        """Copy the source's credentials again and return their file names. Raise Unavailable if they are invalid."""
        try:
            present, _ = await files.in_thread(DISK_TIMEOUT, tls_files.copy_source_keys, self._handle.paths)
        except ValueError as e:
            raise Unavailable(str(e)) from e
        return present

    async def _ensure_clean_shutdown(self, stall: float) -> str:
        """Bring the directory to the clean shutdown state that pg_rewind requires. Return why that failed, or "".

        If necessary, start a standby without an upstream to replay the local WAL, then stop it.
        """
        control = await self._datadir.control_data()
        if control is None:
            msg = f"there is no database in {self._handle.paths.pgdata} to rewind"
            raise Refused(msg, reason="NoDataDirectory")
        if control.clean:
            return ""
        try:
            async with unless_stalled(self._handle, processes.is_startup, stall, "the recovery before the rewind"):
                try:
                    await self._lifecycle.start_standby(None, timeout=_READY_TIMEOUT)
                except Unavailable:
                    await self._wait_until_replay_is_idle()
            async with unless_stalled(self._handle, processes.is_checkpointer, stall, "the shutdown before the rewind"):
                await self._lifecycle.stop("fast", _RESTARTPOINT_TIMEOUT)
        except Unavailable as error:
            return str(error)
        finally:
            await self._lifecycle.stop("immediate")  # if it is still running
        control = await self._datadir.control_data()
        return "" if control is not None and control.clean else "the data directory could not be shut down cleanly"

    async def _wait_until_replay_is_idle(self) -> None:
        """Wait until all local WAL has been replayed. The standby may never accept connections (see `waldump`)."""
        before = None
        while self._handle.postmaster() is not None:
            awaited = self._waldump.awaited_segment()
            if awaited is not None and awaited == before:
                return
            before = awaited
            await asyncio.sleep(_IDLE_POLL_INTERVAL)
        msg = "PostgreSQL did not finish replaying the local WAL, which a rewind requires"
        raise Unavailable(msg)


async def _unless_wal_is_lost(work: Awaitable[None], spool: WalSpool, source: Upstream) -> None:
    """Await `work`, but raise Unavailable as soon as the clone can no longer catch up."""
    if source.restore_command:  # the source's archive has the WAL
        await work
        return
    working = asyncio.ensure_future(work)
    lost = asyncio.create_task(spool.lost.wait())
    try:
        await asyncio.wait([working, lost], return_when=asyncio.FIRST_COMPLETED)
    finally:
        working.cancel()
        lost.cancel()
        await asyncio.wait([working, lost])
    if working.cancelled():
        raise _wal_lost_error(source)
    working.result()


def _wal_lost_error(source: Upstream) -> Unavailable:
    setting = "max_slot_wal_keep_size" if source.slot else "wal_keep_size and max_slot_wal_keep_size"
    return Unavailable(
        f"{source.instance} removed WAL before the clone had received it; check the network and this volume's speed "
        f"and free space, or raise {setting} there"
    )


@asynccontextmanager
async def _removed_if_it_fails(new: Path, timeout: float) -> AsyncIterator[None]:
    """Remove the new directory on failure. It may be as large as a complete clone, and the retry needs the space."""
    try:
        yield
    except (Unavailable, Corrupt):
        with suppress(Unavailable, OSError):
            await files.in_thread(timeout, files.remove_tree, new)
        raise


async def _run_pg_rewind(argv: Sequence[str], stall: float) -> RewindResult:
    """Run pg_rewind and classify the outcome. A stall counts as a failure, because a retry would stall too.

    A refused connection is recognized from the error text. pg_rewind opens its only connection before it touches any
    file.
    """
    try:
        done = await tools.run(argv, stall=stall, scans_wal=True)
    except Unavailable as e:
        return RewindResult(done=False, reason=str(e))
    if done.status == 0:
        return RewindResult(done=True, needless="no rewind required" in done.err)
    connection_failed = "connection to server" in done.err and "connected to server" not in done.err
    refused = connection_failed and not any(words in done.err for words in _PERMANENT_ERRORS)
    return RewindResult(done=False, refused=refused, reason=done.error_line)


_PERMANENT_ERRORS = ("no pg_hba.conf entry", "authentication failed", "permission denied", "does not exist")
"""Errors which show that the source rejects this role permanently, rather than being out of connections. The rewind
then fails, and the instance is re-cloned.
"""


def _reporter(step: str, progress: Progress | None) -> Callable[[str], None] | None:
    if progress is None:
        return None

    def report(line: str) -> None:
        if (match := _PROGRESS.search(line)) is not None:
            progress(CloneProgress(step, int(match[1]) * 1024, int(match[2]) * 1024))

    return report
