"""Restore databases from a WAL archive into a running server, without Kubernetes.

The whole server is recovered in a temporary one. Its selected databases then take the path of a logical restore.
"""

from __future__ import annotations

import tempfile
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path

import msgspec

from matriarch.backup.postgresql.continuous.export import list_databases, scratch_export
from matriarch.backup.postgresql.continuous.window import CaughtUp, last_caught_up, restorable_until
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan, plan_recovery
from matriarch.backup.postgresql.recovery.replay import recovered
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.cli import terminal
from matriarch.cli.backup_options import RestoreOptions
from matriarch.cli.restore_preview import show_preview
from matriarch.cli.standalone.backups import logical_restore
from matriarch.cli.standalone.backups.archived_server import (
    ServerArchive,
    archive_recent_commits,
    expected_databases,
    find_archives,
    is_in_use,
    is_newer_than_backups,
)
from matriarch.cli.standalone.context import StoreAccess
from matriarch.common import console
from matriarch.common.cancellation import in_thread
from matriarch.common.console import note, warn
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.common.stalls import time_limit
from matriarch.decide.restore.pitr import Target
from matriarch.jobs.result import RestoreResult
from matriarch.jobs.spec import RecoveryTarget, RestoreTask, WalPoint
from matriarch.local.ownership.folder import check_latest, identify
from matriarch.local.transfer import Transfer, selected_databases
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.emptied import read_emptying_at
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.names import timestamp
from matriarch.repository.spec import StoreSpec
from matriarch.sql.server import Server

_CHOOSE_ANOTHER = "Choose an earlier time with --target-time, or a logical backup with --backup."


@dataclass(frozen=True, slots=True)
class _Recovery:
    source: RecoverySource
    plan: RecoveryPlan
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
        if target.kind == "latest" and self.until is not None:
            return f"the end of the WAL archive ({timestamp(self.until)})"
        if self.until is not None:
            return f"the state of {timestamp(self.until)}"
        return f"{self.plan.opened.body.name}, recovered to {target.kind} {target.value}".rstrip()


def restore(url: str, options: RestoreOptions, *, is_project: bool = False) -> None:
    """Without a target, restore the newest data, which is either the archive's end or a logical backup."""
    server = logical_restore.check_destination(url, options, is_project=is_project)
    access = StoreAccess.for_reading(
        options, options.backup_id, options.max_rate, databases=options.database, url=url, only_own=is_project
    )
    target = options.recovery_target()
    is_requested = options.wal_archive or target.kind != "latest"
    recovery = None
    if is_requested or options.backup_id == "latest":
        recovery = access.run(_plan(url, access, options, target, is_requested=is_requested), "reading the WAL archive")
    if recovery is None:
        logical_restore.restore(url, access, options, is_project=is_project)
        return
    warn(*filter(None, [recovery.plan.choice]))
    names = ", ".join(selected_databases(server) or options.database or ["all databases"])
    body = recovery.plan.opened.body
    state_time = timestamp(recovery.until) if recovery.until else None
    if options.dry_run:
        backup = body.name if state_time else recovery.description
        show_preview(backup, f"{names} at {server.address}", options, replaces=options.in_place, state_time=state_time)
        return
    if options.in_place:
        outcome = "deleted" if options.drop_old else "kept"
        question = f"Replace {names} at {server.address} with {recovery.description}? The replaced data is {outcome}."
        terminal.confirm(console.printable(question), yes=options.yes)
    if not is_requested:
        note(f"restoring {recovery.description}; --target-time chooses an earlier state")
    task, done = access.run(_recover_and_load(server, access, options, recovery, is_project=is_project))
    done = replace(done, backup_id=body.id, backup_name=body.name, state_time=state_time)
    subject = recovery.description[0].upper() + recovery.description[1:] if recovery.until else recovery.description
    logical_restore.show_restored(subject, done, access.tracker.warnings, options)
    if is_project:
        logical_restore.continue_project(url, task, done, recovery.plan.opened.manifest, options)


async def _plan(
    url: str, access: StoreAccess, options: RestoreOptions, target: Target, *, is_requested: bool
) -> _Recovery | None:
    """Return None if a logical backup has the newest data, and the archive was not asked for."""
    _ = access.keys  # Refuse a bad key before anything is contacted.
    databases = expected_databases(access, options.database)
    archives = await in_thread(lambda: find_archives(access, databases))
    if not archives and not is_requested:
        return None
    return await _plan_with(archives, url, access, options, target, is_requested=is_requested)


async def locate_target(
    url: str, access: StoreAccess, options: RestoreOptions, target: Target
) -> tuple[RecoverySource, WalPoint | None] | None:
    """Return the archive that a whole restore would use, and a position up to which it is known to be complete.

    Return None if no store has an archive of `serve`.
    """
    # --database may name one that is newer than every backup, so it does not select the archives.
    archives = await in_thread(lambda: find_archives(access, expected_databases(access, None)))
    recovery = await _plan_with(archives, url, access, options, target, is_requested=True) if archives else None
    return (recovery.source, recovery.written) if recovery else None


async def _plan_with(
    archives: list[ServerArchive],
    url: str,
    access: StoreAccess,
    options: RestoreOptions,
    target: Target,
    *,
    is_requested: bool,
) -> _Recovery | None:
    databases = expected_databases(access, options.database)
    system = (await identify(url)).system_identifier
    time = datetime.fromisoformat(target.value) if target.kind == "time" else None
    if options.backup_id != "latest":
        folder = await in_thread(lambda: access.cluster_spec)
        archives = [archive for archive in archives if archive.folder == folder]

    caught_up = None
    own = next((archive for archive in archives if archive.system == system), None)
    if own is not None and await _may_lack_commits(access, own, databases, time, is_requested=is_requested):
        caught_up = await archive_recent_commits(access, own, url)
        # The archive may have a gap, or have got only some of the commits, so its new end is read from the store.
        until = await in_thread(lambda: restorable_until(access.open_folder(own.folder), own.keys))
        archives = [replace(own, until=until or own.until), *(archive for archive in archives if archive is not own)]

    if not is_requested:
        if not await in_thread(lambda: is_newer_than_backups(access, archives[0], databases)):
            return None
        if options.in_place:
            warn(*await check_latest(archives[0].store, access.open_folder, url, access.among))
    if not archives:  # The operator's archive, or a reason why there is none.
        folder = await in_thread(lambda: access.cluster_spec)
        return await in_thread(lambda: _plan_in(folder, access.keys, access, options, target, None))
    return await in_thread(lambda: _plan_among(archives, system, access, options, target, caught_up))


async def _may_lack_commits(
    access: StoreAccess, own: ServerArchive, databases: tuple[str, ...], time: datetime | None, *, is_requested: bool
) -> bool:
    if time is not None:
        return time >= own.until
    return is_requested or await in_thread(lambda: is_in_use(access, own, databases))


def _plan_among(
    archives: list[ServerArchive],
    system: str,
    access: StoreAccess,
    options: RestoreOptions,
    target: Target,
    caught_up: CaughtUp | None,
) -> _Recovery:
    """Use the first archive that reaches the target. An earlier time may lie in that of a lost or reverted server."""
    predecessor_until = max((other.until for other in archives if other.system != archives[0].system), default=None)
    if target.kind == "latest":
        archives = archives[:1]
    errors = []
    for archive in sorted(archives, key=lambda archive: archive.system != system):
        recent = caught_up if archive is archives[0] else None
        try:
            recovery = _plan_in(archive.folder, archive.keys, access, options, target, recent)
        except Refused as error:
            errors.append(error)
            continue
        if len(archives) > 1 or len(access.specs) > 1:
            note(f"reading the WAL archive in {access.open_folder(archive.folder).address}")
        if target.kind == "latest":
            return replace(recovery, until=archive.until, predecessor_until=predecessor_until)
        return recovery
    raise errors[0]


def _plan_in(
    folder: StoreSpec,
    keys: tuple[Kek, ...],
    access: StoreAccess,
    options: RestoreOptions,
    target: Target,
    caught_up: CaughtUp | None,
) -> _Recovery:
    time = datetime.fromisoformat(target.value) if target.kind == "time" else None
    store = access.open_folder(folder)
    if time is not None and caught_up is None:
        caught_up = last_caught_up(store, keys)
    written = caught_up.covering(target) if caught_up else None
    try:
        plan = plan_recovery(
            store,
            options.backup_id,
            keys,
            msgspec.convert({"kind": target.kind, "value": target.value}, RecoveryTarget),
            allow_unencrypted=options.allow_unencrypted,
            written=written,
            waits=False,
        )
    except Refused as error:
        if error.reason == Reason.BACKUP_NOT_FOUND and options.backup_id == "latest":
            advice = "Point-in-time recovery needs `matriarch serve --continuous`. Choose a backup with --backup."
        elif error.reason == Reason.VERSION_UNSUPPORTED:
            advice = "A logical backup needs no server programs; choose one with --backup."
        else:
            raise
        raise Refused(f"{error} {advice}", reason=error.reason) from None
    source = RecoverySource(
        store=folder,
        keys=keys,
        folder=(options.folder or Path(tempfile.gettempdir())).absolute(),
        allow_unencrypted=options.allow_unencrypted,
        max_rate=access.rate,
        tracker=access.tracker,
        stop=access.stop,
    )
    return _Recovery(source, plan, time, written)


async def _recover_and_load(
    server: Server, access: StoreAccess, options: RestoreOptions, recovery: _Recovery, *, is_project: bool
) -> tuple[RestoreTask, RestoreResult]:
    source = recovery.source
    try:
        async with time_limit(options.timeout, access.tracker, access.stop), scratch_export(source) as export:
            async with recovered(source, recovery.plan) as temporary:
                await temporary.preload_installed()
                databases = _select(await list_databases(temporary), server, access, options, recovery)
                opened = await export.dump(temporary, databases, source)
            if recovery.plan.target.kind == "latest" and not options.wal_archive:
                await in_thread(lambda: _refuse_if_emptied(opened, access, recovery))
            task = logical_restore.build_task(server, opened, options)
            transfer = Transfer(export.store, (export.key,), access.tracker, access.stop)
            return task, await logical_restore.load(server, transfer, task, is_project=is_project)
    except TimeoutError as error:
        raise Refused(f"{error}, so the restore did not finish. Raise --timeout.", reason=Reason.TIMED_OUT) from None


def _select(
    recovered: list[str], server: Server, access: StoreAccess, options: RestoreOptions, recovery: _Recovery
) -> list[str]:
    """Choose the databases to dump: those that were named, the URL's, the project's, or all."""
    in_url = [name for name in selected_databases(server) if name in recovered]
    selected = list(dict.fromkeys(options.database or in_url or expected_databases(access, options.database)))
    for name in selected:
        if name not in (*recovered, "postgres"):
            raise Refused(
                f"There is no database {name} in {recovery.description}. {recovery.alternatives}",
                reason=Reason.BACKUP_NOT_FOUND,
            )
    return selected or recovered


def _refuse_if_emptied(opened: OpenedManifest, access: StoreAccess, recovery: _Recovery) -> None:
    """The archive also records how a database was lost and recreated."""
    count = opened.manifest.row_count
    assert count is not None
    end = replace(count, backup=recovery.description)
    if emptying := read_emptying_at(end, access.history, access.among, access.keys):
        raise Refused(
            f"{emptying.message} {recovery.alternatives} To restore the empty database, add --wal-archive.",
            reason=Reason.BACKUP_AMBIGUOUS,
        )
