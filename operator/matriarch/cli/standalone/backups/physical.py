"""Restore physical backups without Kubernetes, on the machine that has the data directory."""

from __future__ import annotations

import shutil
from datetime import datetime
from pathlib import Path

from matriarch.backup.postgresql.recovery import restore as physical_restore
from matriarch.backup.postgresql.recovery.backup_choice import choose_backup
from matriarch.backup.postgresql.recovery.plan import early_end_message
from matriarch.backup.postgresql.wal_archive import main as archive
from matriarch.backup.postgresql.wal_archive.config import ArchiveConfig
from matriarch.backup.postgresql.wal_archive.pipe_server import shell_command
from matriarch.backup.postgresql.wal_archive.restorable import (
    ArchiveReader,
    base_of,
    end_of,
    ends_before,
    require_route,
)
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.cli import terminal
from matriarch.cli.backup_options import RestoreOptions
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.context import StoreAccess, describe
from matriarch.cli.terminal import note, show, show_json, warn
from matriarch.common.architecture import restore_warnings
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import LATEST, Target
from matriarch.postgres.lsn import format_lsn
from matriarch.repository import catalog
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Body
from matriarch.repository.ownership import holds_sqlite
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import Store


def restore(directory: Path, options: RestoreOptions) -> None:
    """Restore a physical backup into `directory`. The WAL archive is used only with --wal-archive or a target."""
    target = options.recovery_target()
    access = StoreAccess(options, options.max_rate)
    tracker = access.tracker
    reuse = options.reuse
    backup_id = options.backup_id
    fetch = options.restore_command or _fetch_command(wal_socket(directory))
    restore_command = fetch if options.wal_archive else None
    directory = directory.absolute()

    def restore_files() -> OpenedManifest:
        keys = access.keys
        store = access.open_cluster()
        timeline = None
        backup_name = backup_id
        stop_at = target
        command = restore_command
        if restore_command is not None:
            reader = ArchiveReader(store, keys)
            body = _newest_good(store, keys, target, reader, options.accept_suspect) if backup_id == "latest" else None
            # If no backup is good, use the newest: it either fails with the reason or has an accepted fault.
            body = body or physical_restore.find(store, backup_id, keys, options.allow_unencrypted).body
            archived = reader.since(end_of(body))
            route = require_route(archived, body, target, torn=True)
            if target.kind == "latest" and (warning := early_end_message(route, base_of(body))):
                note(warning)
            elif target.kind in ("time", "xid", "name") and route.lacks:
                warn(f"Recovery fails if the target is after {format_lsn(route.end)}.{route.gap_note}")
            timeline = route.timeline
            backup_name = body.name  # Another backup may become the latest.
            if (
                route.idle
                and route.is_complete_at(target)
                and ends_before(store, keys, archived, body, route, datetime.fromisoformat(target.value))
            ):
                # Replay all but the open segment, which may be archived with later writes before the server starts.
                stop_at = LATEST
                command = f"test %f != {route.idle.segment} || exit 1; {restore_command}"
        request = physical_restore.PhysicalRestoreRequest(
            store=store,
            keys=keys,
            backup=backup_name,
            directory=directory,
            target=stop_at,
            restore_command=command,
            timeline=timeline,
            allow_unencrypted=options.allow_unencrypted,
            accept_suspect=options.accept_suspect,
            reuse=reuse,
            alone=True,
            workers=options.jobs,
            tracker=tracker,
            stop=access.stop,
        )
        return physical_restore.restore(request)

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
    if restore_command is not None:
        wal_source = f"WAL from `{options.restore_command or 'matriarch wal'}` up to the recovery target"
        note(f"first, run this in another terminal: matriarch wal --store {options.store} --directory {directory}")
    note(f"start PostgreSQL (postgres -D {directory}): it replays {wal_source} and starts a new timeline")
    note(f"only your user can connect, through the Unix socket: psql -h {directory} -U postgres")
    note("to keep the server, follow the instructions at the end of its postgresql.auto.conf")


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
        kinds = {manifest.body.kind for manifest in catalog.read_catalog(store).manifests}
        if kinds == {"logical"} and not holds_sqlite(store):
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
        raise Refused(
            f"{directory} is not a data directory. Restore into it first: matriarch restore --store "
            f"{options.store} --to-directory {directory} --wal-archive",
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
        terminal.run(archive.amain(config, keys, pipes=True))
    finally:
        shutil.rmtree(config.spool, ignore_errors=True)
        Path(config.socket).unlink(missing_ok=True)


def wal_socket(directory: Path) -> Path:
    """Return the default socket path of `serve_wal`."""
    return directory.absolute().with_name(f"{directory.name}.wal")
