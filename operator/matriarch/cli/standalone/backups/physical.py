"""Restore physical backups without Kubernetes, on the machine that has the data directory."""

from __future__ import annotations

import shlex
import shutil
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path

from matriarch.backup.postgresql.recovery import restore as physical_restore
from matriarch.backup.postgresql.recovery.backup_choice import choose_backup
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan, early_end_message
from matriarch.backup.postgresql.recovery.time_target import refine_time_target
from matriarch.backup.postgresql.wal_archive import main as archive
from matriarch.backup.postgresql.wal_archive.config import ArchiveConfig
from matriarch.backup.postgresql.wal_archive.guarded_fetcher import GuardedFetcher
from matriarch.backup.postgresql.wal_archive.listing import open_reader
from matriarch.backup.postgresql.wal_archive.open_segment import padded, read_open_segment
from matriarch.backup.postgresql.wal_archive.pipe_server import shell_command
from matriarch.backup.postgresql.wal_archive.restorable import (
    ArchiveReader,
    base_of,
    end_of,
    require_route,
)
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.cli import terminal
from matriarch.cli.backup_options import RestoreOptions
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.context import StoreAccess, describe
from matriarch.cli.terminal import show, show_json
from matriarch.common.architecture import restore_warnings
from matriarch.common.console import note, warn
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.files import fsync
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import LATEST, Target
from matriarch.local.restore.archives import (
    archive_recent_commits,
    find_own_archive,
    has_later_wal,
    has_only_logical_backups,
)
from matriarch.postgres.lsn import format_lsn, segment_name
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Body
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import Store
from matriarch.settings.project import Project


@dataclass(frozen=True, slots=True)
class _Replay:
    """What PostgreSQL will replay when the user starts it."""

    backup: str
    target: Target
    restore_command: str | None = None
    timeline: int | None = None
    last_segment: tuple[str, bytes] | None = None  # the name and content of a file to put into pg_wal


def restore(directory: Path, options: RestoreOptions) -> None:
    """Restore a physical backup. The WAL archive is used unless it adds nothing, or a backup is named."""
    target = options.recovery_target()
    access = StoreAccess(options, options.max_rate)
    tracker = access.tracker
    reuse = options.reuse
    directory = directory.absolute()
    if options.backup_id == "latest" and target.kind == "latest" and not options.wal_archive:
        options = replace(options, wal_archive=access.call(lambda: has_later_wal(access), "reading the WAL archive"))

    def restore_files() -> OpenedManifest:
        keys = access.keys
        replay = _Replay(options.backup_id, target)
        if options.wal_archive:
            replay = _plan_replay(access, options, options.restore_command or _fetch_command(wal_socket(directory)))
        request = physical_restore.PhysicalRestoreRequest(
            store=access.open_cluster(),
            keys=keys,
            backup=replay.backup,
            directory=directory,
            target=replay.target,
            restore_command=replay.restore_command,
            timeline=replay.timeline,
            allow_unencrypted=options.allow_unencrypted,
            accept_suspect=options.accept_suspect,
            reuse=reuse,
            alone=True,
            workers=options.jobs,
            tracker=tracker,
            stop=access.stop,
        )
        restored = physical_restore.restore(request)
        if replay.last_segment is not None:
            name, content = replay.last_segment
            path = directory / "pg_wal" / name
            path.touch(0o600)
            path.write_bytes(content)
            fsync(path, path.parent)
        return restored

    if options.wal_archive and options.store is None:
        access.run(_archive_recent_commits(access, target), "reading the WAL archive")
    opened = access.call(restore_files)
    warn(*restore_warnings(opened.manifest.architecture))
    if options.as_json:
        reused = {} if reuse is None else {"bytesTaken": tracker.reused}
        show_json(describe(opened.manifest) | reused)
        return
    show(f"{opened.body.name} is restored into {directory}: {size(opened.body.size)}; all digests match the backup.")
    if reuse is not None:
        note(f"{tracker.reused:,} bytes ({size(tracker.reused)}) were copied from {reuse}; the rest was downloaded")
    wal_source = "the backup's own WAL"
    if options.wal_archive:
        wal_source = f"WAL from `{options.restore_command or 'matriarch wal'}` up to the recovery target"
        command = shlex.join(["matriarch", "wal", *_store_flags(options), "--directory", str(directory)])
        note(f"first, run this in another terminal: {command}")
    note(f"start PostgreSQL (postgres -D {directory}): it replays {wal_source} and starts a new timeline")
    note(f"only your user can connect, through the Unix socket: psql -h {directory} -U postgres")
    note("to keep the server, follow the instructions at the end of its postgresql.auto.conf")


async def _archive_recent_commits(access: StoreAccess, target: Target) -> None:
    """Bring the archive of the project's server up to date, if that still runs and the target needs it."""
    try:
        database = Project.find().database(None, quiet=True)
        if database is None or is_sqlite_url(database.url):
            return
        own = await find_own_archive(access, database.url)
    except MatriarchError:  # A directory is often restored because the server is lost.
        return
    if own is not None and (target.kind != "time" or datetime.fromisoformat(target.value) >= own.until):
        await archive_recent_commits(access, own, database.url)


def _plan_replay(access: StoreAccess, options: RestoreOptions, restore_command: str) -> _Replay:
    """Choose the backup, and check that the WAL archive leads from it to the target. Raises Refused if not."""
    target = options.recovery_target()
    keys = access.keys
    store = access.open_cluster()
    reader = ArchiveReader(store, keys)
    backup = options.backup_id
    if backup == "latest" and (chosen := _newest_good(store, keys, target, reader, options.accept_suspect)):
        backup = chosen.name
    # If no backup is good, use the newest: it either fails with the reason or has an accepted fault.
    opened = physical_restore.find(store, backup, keys, options.allow_unencrypted)
    archived = reader.since(end_of(opened.body))
    route = require_route(archived, opened.body, target, torn=True)
    if target.kind == "latest" and (warning := early_end_message(route, base_of(opened.body))):
        note(warning)
    elif target.kind in ("time", "xid", "name") and route.lacks:
        warn(f"Recovery fails if the target is after {format_lsn(route.end)}.{route.gap_note}")
    if target.kind != "time":
        return _Replay(opened.body.name, target, restore_command, route.timeline)

    plan = RecoveryPlan(opened, target, archived, route, whole=route.end if route.is_complete_at(target) else None)
    wal = open_reader(store, keys, int(opened.body.origin.system_identifier))
    refined = refine_time_target(plan, wal, access.stop)
    if not refined.is_end_of_wal:
        return _Replay(opened.body.name, refined.target, restore_command, route.timeline)
    # The open segment may be archived with later writes before the server starts, so it is never fetched.
    name = segment_name(route.timeline, route.end)
    without_open_segment = f"case %f in ????????{name[8:]}) exit 1;; esac; {restore_command}"
    last_segment = (name, padded(read_open_segment(wal, route.open_segment))) if route.open_segment else None
    return _Replay(opened.body.name, LATEST, without_open_segment, route.timeline, last_segment)


def _store_flags(options: StoreOptions) -> list[str]:
    return ["--store", options.store] if options.store is not None else []


def _fetch_command(socket: Path) -> str:
    """The server may be started with another PATH, so the command itself looks for the compiled client."""
    compiled = f"matriarch-wal --socket {socket} fetch %f %p"
    return f"command -v matriarch-wal > /dev/null && exec {compiled}; {shell_command(socket)}"


def _newest_good(
    store: Store, keys: tuple[Kek, ...], target: Target, reader: ArchiveReader, accept_suspect: bool
) -> Body | None:
    """Choose the backup for `target`, or return None if no physical backup is good.

    Raises Refused if all of them ended after the target.
    """
    try:
        backup, explanation = choose_backup(store, keys, target, reader.since, accept_suspect=accept_suspect)
    except Refused as error:
        if error.reason != Reason.BACKUP_NOT_FOUND:
            raise
        if has_only_logical_backups(store):
            raise Refused(
                "The store has only logical backups, and point-in-time recovery needs a physical one from before the "
                "target. Choose a backup from before the target with `matriarch backups`, and restore it with "
                "--backup NAME --to URL.",
                reason=Reason.BACKUP_NOT_FOUND,
            ) from None
        return None
    if explanation:
        note(explanation)
    if backup.body.suspect:
        note(f"{backup.body.name} is Suspect and accepted: pages failed their checksums during the backup")
    return backup.body


def serve_wal(options: StoreOptions, directory: Path, socket: Path | None) -> None:
    """Serve WAL to the recovery of `directory` until interrupted. Prefetched WAL is kept beside it until then."""
    directory = directory.absolute()
    access = StoreAccess(options)
    keys = access.keys
    # Check the directory and the archive now, because the service would only log their errors.
    try:
        system = WalDirectory(directory).system_identifier()
    except Unavailable:
        command = ["matriarch", "restore", *_store_flags(options), "--to-directory", str(directory), "--wal-archive"]
        raise Refused(
            f"{directory} is not a data directory. Restore into it first: {shlex.join(command)}",
            reason=Reason.BAD_SPEC,
        ) from None
    config = ArchiveConfig(
        # Nothing is written to the store, so no identity is needed.
        cluster=ClusterIdentity(namespace="", name="", uid=""),
        store=access.call(lambda: access.cluster_spec, "inspecting the store"),
        pgdata=str(directory),
        socket=str(socket or wal_socket(directory)),
        spool=f"{directory}.wal-ahead",
        mode="fetch",
    )
    access.call(lambda: archive.open_wal_repository(config, system, access.stop, keys), "inspecting the WAL archive")
    note(f"start PostgreSQL in {directory} now; stop this command with Ctrl-C once it accepts writes")
    try:
        terminal.run(archive.amain(config, keys, pipes=True, fetcher_class=GuardedFetcher))
    finally:
        shutil.rmtree(config.spool, ignore_errors=True)
        Path(config.socket).unlink(missing_ok=True)


def wal_socket(directory: Path) -> Path:
    """Return the default socket path of `serve_wal`."""
    return directory.absolute().with_name(f"{directory.name}.wal")
