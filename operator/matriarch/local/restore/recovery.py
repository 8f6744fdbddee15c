"""Plan the recovery of a whole PostgreSQL server, from a physical backup and the WAL after it."""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime

import msgspec

from matriarch.backup.postgresql.continuous.window import CaughtUp, last_caught_up, stream_end
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan, plan_recovery
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.recovery.ranges import Method, choose_latest
from matriarch.jobs.spec import RecoveryTarget, WalPoint
from matriarch.local.ownership.folder import check_latest, identify
from matriarch.local.ranges import stream_range
from matriarch.local.restore.archives import (
    ServerArchive,
    archive_recent_commits,
    find_archives,
)
from matriarch.local.restore.latest import read_ranges, use_latest
from matriarch.local.restore.request import Request
from matriarch.local.sources import Sources
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.names import timestamp
from matriarch.repository.spec import StoreSpec

_CHOOSE_ANOTHER = "Choose an earlier time with --target-time, or a logical backup with --backup."


@dataclass(frozen=True, slots=True)
class Recovery:
    source: RecoverySource
    plan: RecoveryPlan
    moment: RecoveryTarget
    until: datetime | None  # The restored data has every commit up to this time. None for other kinds of target.
    written: WalPoint | None  # a position that shows that no commit before a target time is missing
    predecessor_until: datetime | None = None  # the end of another server's archive of these databases

    @property
    def alternatives(self) -> str:
        if self.predecessor_until is None:
            return _CHOOSE_ANOTHER
        return (
            f"{_CHOOSE_ANOTHER} If this server replaces a lost one, --target-time {timestamp(self.predecessor_until)} "
            "restores that server's last state."
        )

    @property
    def description(self) -> str:
        target = self.plan.target
        if self.plan.route is None:
            return self.plan.opened.body.name
        if target.kind == "latest" and self.until is not None:
            return f"the end of the WAL archive ({timestamp(self.until)})"
        if self.until is not None:
            return f"the state of {timestamp(self.until)}"
        return f"{self.plan.opened.body.name}, recovered to {target.kind} {target.value}".rstrip()


async def plan(sources: Sources, request: Request, databases: tuple[str, ...]) -> Recovery | None:
    """Return None if a logical backup was named or has the newest data, and choose the store that has it.

    Only the archives of a server with `databases` count.
    """
    _ = sources.keys  # Refuse a bad key before anything is contacted.
    if request.is_latest and not request.replays:
        return await _plan_latest(sources, request, databases)
    await in_thread(sources.choose_store)
    if not request.replays:
        return None
    if (recovery := await plan_in_own_archives(sources, request, databases)) is not None:
        return recovery
    # This reads the operator's archive, or finds the reason why there is none.
    return await in_thread(lambda: _plan_in(sources, request, sources.cluster_spec, sources.keys, None))


async def _plan_latest(sources: Sources, request: Request, databases: tuple[str, ...]) -> Recovery | None:
    backups = await in_thread(lambda: read_ranges(sources))
    archives = await in_thread(lambda: find_archives(sources, databases))
    caught_up = None
    own = await _own_archive(archives, request.url)
    if own is not None and (own.is_recent or choose_latest([*backups, own.range]) is own.range):
        archives, caught_up = await _catch_up(sources, archives, own, request.url)
    chosen = await in_thread(lambda: use_latest(sources, [*backups, *(archive.range for archive in archives)]))
    if (archive := next((archive for archive in archives if archive.range is chosen), None)) is None:
        return None
    if request.is_in_place:
        sources.warn(*await check_latest(archive.store, sources.open_folder, request.url, sources.among))
    return await in_thread(lambda: _plan_end(sources, request, archive, archives, caught_up))


async def plan_in_own_archives(sources: Sources, request: Request, databases: tuple[str, ...]) -> Recovery | None:
    """Plan a requested replay. Return None if no store has an archive of `serve`."""
    found = await in_thread(lambda: find_archives(sources, databases))
    archives = [archive for archive in found if archive.is_kept_by_serve]
    if request.task.backup != "latest":
        folder = await in_thread(lambda: sources.cluster_spec)
        archives = [archive for archive in archives if archive.folder == folder]
    if not archives:
        return None

    caught_up = None
    own = await _own_archive(archives, request.url)
    if own is not None and (request.time is None or request.time >= own.until):
        archives, caught_up = await _catch_up(sources, archives, own, request.url)
    if request.target.kind == "latest":
        return await in_thread(lambda: _plan_end(sources, request, archives[0], archives, caught_up))
    return await in_thread(lambda: _plan_target(sources, request, archives, own, caught_up))


async def _own_archive(archives: list[ServerArchive], url: str) -> ServerArchive | None:
    """Return the one that the destination's server continues."""
    if not (continued := [archive for archive in archives if archive.is_kept_by_serve]):
        return None
    system = (await identify(url)).system_identifier
    return next((archive for archive in continued if archive.system == system), None)


async def _catch_up(
    sources: Sources, archives: list[ServerArchive], own: ServerArchive, url: str
) -> tuple[list[ServerArchive], CaughtUp | None]:
    """Archive the server's newest commits. Return the archives, starting with its own."""
    caught_up = await archive_recent_commits(sources, own, url)
    others = [archive for archive in archives if archive is not own]
    # The archive may have a gap, or have got only some of the commits, so its new end is read from the store.
    if (end := await in_thread(lambda: stream_end(sources.open_folder(own.folder), own.keys))) is not None:
        own = replace(own, range=stream_range(own.range.store, end))
    return [own, *others], caught_up


def _plan_end(
    sources: Sources,
    request: Request,
    archive: ServerArchive,
    archives: list[ServerArchive],
    caught_up: CaughtUp | None,
) -> Recovery:
    replays = archive.range.method is Method.STREAM
    recovery = _plan_in(sources, request, archive.folder, archive.keys, caught_up, replays=replays)
    if not replays:
        return recovery
    _note_archive(sources, archive, archives)
    predecessor_until = max((other.until for other in archives if other.system != archive.system), default=None)
    return replace(recovery, until=archive.until, predecessor_until=predecessor_until)


def _plan_target(
    sources: Sources,
    request: Request,
    archives: list[ServerArchive],
    own: ServerArchive | None,
    caught_up: CaughtUp | None,
) -> Recovery:
    """Use the first archive that reaches the target. An earlier time may lie in that of a lost or reverted server."""
    errors = []
    for archive in sorted(archives, key=lambda archive: own is None or archive.system != own.system):
        recent = caught_up if archive is archives[0] else None
        try:
            recovery = _plan_in(sources, request, archive.folder, archive.keys, recent)
        except Refused as error:
            errors.append(error)
            continue
        _note_archive(sources, archive, archives)
        return recovery
    raise errors[0]


def _note_archive(sources: Sources, archive: ServerArchive, archives: list[ServerArchive]) -> None:
    if len(archives) > 1 or len(sources.specs) > 1:
        sources.note(f"reading the WAL archive in {sources.open_folder(archive.folder).address}")


def _plan_in(
    sources: Sources,
    request: Request,
    folder: StoreSpec,
    keys: tuple[Kek, ...],
    caught_up: CaughtUp | None,
    *,
    replays: bool = True,
) -> Recovery:
    target = request.target
    task = request.task
    store = sources.open_folder(folder)
    if request.time is not None and caught_up is None:
        caught_up = last_caught_up(store, keys)
    written = caught_up.covering(target) if caught_up else None
    moment = msgspec.convert({"kind": target.kind, "value": target.value} if replays else {}, RecoveryTarget)
    try:
        planned = plan_recovery(
            store, task.backup, keys, moment, allow_unencrypted=task.allow_unencrypted, written=written, waits=False
        )
    except Refused as error:
        if error.reason == Reason.BACKUP_NOT_FOUND and task.backup == "latest":
            advice = "Point-in-time recovery needs `matriarch serve --continuous`. Choose a backup with --backup."
        elif error.reason == Reason.VERSION_UNSUPPORTED:
            advice = f"A logical backup needs no server programs; choose one with {sources.backup_option}."
        else:
            raise
        raise Refused(f"{error} {advice}", reason=error.reason) from None
    return Recovery(recovery_source(sources, request, folder, keys), planned, moment, request.time, written)


def recovery_source(sources: Sources, request: Request, folder: StoreSpec, keys: tuple[Kek, ...]) -> RecoverySource:
    return RecoverySource(
        store=folder,
        keys=keys,
        folder=request.scratch,
        allow_unencrypted=request.task.allow_unencrypted,
        max_rate=sources.rate,
        tracker=sources.tracker,
        stop=sources.stop,
    )
