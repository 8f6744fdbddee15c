"""The `restore` and `drill` commands, and `wal`, which serves WAL to a manual recovery."""

from __future__ import annotations

import re
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from matriarch.cli import modes
from matriarch.cli.backup_options import DrillOptions, RestoreOptions
from matriarch.cli.commands.target import OR_INIT, require_name_for_namespace
from matriarch.cli.options import Endpoint, KeyFile, Store, StoreOptions, parse_rate
from matriarch.cli.terminal import confirm, usage
from matriarch.cli.time_option import parse_time_option
from matriarch.cli.tree import option_sections
from matriarch.settings.project import Project

# An option that is not listed here is shown last, under "Other options".
_SECTIONS = {
    "Common options": ("--backup", "--target-time", "--to", "--in-place", "--database", "--dry-run", "--yes"),
    "Read from another store": ("--store", "--endpoint", "--key-file", "--allow-unencrypted"),
    "Restore single tables": ("--table", "--into-schema", "--scratch"),
    "Restore in Kubernetes": (
        "--as",
        "--application",
        "--skip-safety-backup",
        "--accept-data-loss",
        "--wait",
        "--namespace",
        "--context",
        "--kubeconfig",
    ),
    "Choose another recovery target": ("--target-lsn", "--target-xid", "--target-name", "--target", "--wal-archive"),
    "Restore a logical backup into a server": (
        "--drop-old",
        "--amcheck",
        "--exclude-schema",
        "--exclude-extension",
        "--locale-fallback",
        "--trust-source",
    ),
    "Restore a physical backup into a directory": (
        "--to-directory",
        "--reuse",
        "--restore-command",
        "--accept-suspect",
    ),
}


@option_sections(_SECTIONS)
def restore(context: typer.Context, options: RestoreOptions) -> None:
    """Restore a backup into your project's database, a cluster, a server, a directory or a SQLite file.

    After `matriarch init`, it needs no options: it asks, then replaces the project's database with the newest data,
    and keeps the replaced data. Stop the application first.

    In Kubernetes, give NAME, --backup, and either --in-place or --as (new cluster). Without Kubernetes, give --store,
    with --to for a logical or SQLite backup, or --to-directory for a physical one.

    With --table and --into-schema, tables of any backup are copied into the running database of NAME or --to.

    \b
    Examples:
      matriarch restore
      matriarch restore backup-2026-03-01-0200
      matriarch restore --target-time '10 minutes ago' --to file:./copy.db
      matriarch restore orders --backup latest --as orders-copy
    """
    parse_rate(options.max_rate)
    modes.check_name(options.name, "--to")
    if options.target_time is not None:  # Read it once, so that "5 minutes ago" does not move during the restore.
        time = parse_time_option(options.target_time, datetime.now(UTC), "--target-time", keep_zone=True)
        options = replace(options, target_time=time.isoformat())
    project = Project.find()
    if options.name and _is_backup_name(context, options) and (options.store or project.has_store):
        options = replace(options, name=None, backup_id=options.name)
    is_local = options.store is not None or (options.name is None and project.has_store)
    is_project = options.to is None  # The destination, if there is one, comes from the settings.
    if is_local and options.name is None:
        options = _with_settings(project, options)
    if is_local and modes.is_sqlite(options.to):
        modes.refuse(context, modes.RESTORE_SQLITE)
    _check_selection(context, options)
    if options.target_points or (options.table and modes.given(context, "target")):
        options = replace(options, wal_archive=True)
    if not is_local:
        _restore_in_kubernetes(context, options)
    else:
        _restore_from_store(context, options, is_project=is_project)


def _is_backup_name(context: typer.Context, options: RestoreOptions) -> bool:
    """A cluster's name comes with --backup or --table, so `restore BACKUP` cannot mean a cluster."""
    names_cluster = modes.given(context, "backup_id") or bool(options.table)
    return not names_cluster and re.match(r"latest$|backup-\d{4}-", options.name or "") is not None


def _with_settings(project: Project, options: RestoreOptions) -> RestoreOptions:
    """Without a destination, the project's database is replaced. Both engines confirm that first."""
    from matriarch.cli.standalone.context import StoreAccess
    from matriarch.local.ownership.stale_database import require_current_database

    if options.store is None:
        require_name_for_namespace(None, options.namespace)
    options = replace(options, allow_unencrypted=not StoreAccess(options).encrypts)
    if options.to or options.to_directory:
        return options
    if (choice := project.database(None)) is None:
        usage(
            "No database to restore into is set. Run `matriarch init` in your project, or give one destination: "
            "--to URL, or --to-directory DIR for a physical backup."
        )
    require_current_database(project, choice.url)
    if modes.is_sqlite(choice.url) or options.table:
        return replace(options, to=choice.url)
    # Selecting it by name keeps the backup of another database, and the server's other databases, out of this.
    databases = options.database or choice.names
    if not set(choice.names) <= {"postgres", *databases}:
        usage(f"The project's database is {choice.names[0]}. To restore another one, name its destination with --to.")
    return replace(options, to=choice.url, in_place=True, database=databases)


def _check_selection(context: typer.Context, options: RestoreOptions) -> None:
    if options.database and not all(options.database):
        usage("--database needs a name.")
    if options.database and len(options.database) > 1 and (options.table or options.name is not None):
        usage("With NAME or --table, --database can be given only once.")
    if options.table or options.into_schema is not None:
        if not options.table or not options.into_schema:
            usage("Specify both --table T and --into-schema S.")
        modes.refuse(context, modes.RESTORE_TABLES)
    elif options.folder is not None and (options.to_directory is not None or modes.is_sqlite(options.to)):
        usage("--scratch requires --table, or a PostgreSQL server to restore into.")
    if options.accept_data_loss and (options.name is None or not options.in_place):
        usage("--accept-data-loss requires the NAME of a lost shard, and --in-place.")
    if options.reuse is not None and options.to_directory is None:
        usage("--reuse copies files into a new data directory and requires --to-directory DIR.")


def _restore_from_store(context: typer.Context, options: RestoreOptions, *, is_project: bool) -> None:
    to = options.to
    directory = options.to_directory
    if options.name is not None:
        usage("A restore from a store takes no NAME. Choose the backup with --backup.")
    if to is not None and directory is not None:
        usage("Give only one destination: --to URL, or --to-directory DIR for a physical backup.")
    if options.dry_run and (directory is not None or options.table):
        usage("--dry-run does not apply to --to-directory or --table, which replace nothing.")
    if directory is not None:
        modes.refuse(context, modes.RESTORE_DIRECTORY)
        if options.restore_command is not None and not options.wal_archive:
            usage("--restore-command fetches archived WAL and requires --wal-archive.")
        from matriarch.cli.standalone.backups import physical

        physical.restore(directory, options)
        return
    assert to is not None
    if options.table and options.into_schema:
        from matriarch.cli.standalone.backups import tables

        tables.restore(to, options.table, options.into_schema, options)
    elif modes.is_sqlite(to):
        from matriarch.cli.standalone.backups import sqlite_restore

        sqlite_restore.restore(to, options, is_project=is_project)
    else:
        modes.refuse(context, modes.RESTORE_TO)
        from matriarch.cli.standalone.backups import postgresql_restore

        postgresql_restore.restore(to, options, is_project=is_project)


def _parse_labels(application: str) -> dict[str, str]:
    labels = {}
    for part in application.split(","):
        key, separator, value = part.partition("=")
        if not key or not separator:
            usage("--application must be one or more labels, such as app=shop,tier=web.")
        labels[key] = value
    return labels


def _restore_in_kubernetes(context: typer.Context, options: RestoreOptions) -> None:
    name = options.name
    in_place = options.in_place
    application = options.application
    source = options.backup_id if options.table or modes.given(context, "backup_id") else None
    if name is None or source is None:
        usage(f"Specify NAME and --backup BACKUP for Kubernetes, or --store S and --to URL. {OR_INIT}")
    if not options.table and in_place == (options.new is not None):
        usage("Specify either --as NEW, for a new cluster, or --in-place.")
    modes.refuse(context, modes.RESTORE)
    target = options.recovery_target() if options.wal_archive or options.target != "latest" else None
    if options.skip_safety_backup and not in_place:
        usage("--skip-safety-backup requires --in-place: a restore into a new cluster replaces nothing.")
    if application is not None and not in_place:
        usage("--application requires --in-place: a new cluster has no application to stop.")
    labels = {} if application is None else _parse_labels(application)
    if in_place:
        subject = f"database {options.only_database}" if options.database else "all databases"
        confirm(f"Replace {subject} of {name}?", yes=options.yes or options.dry_run)
    from matriarch.cli.kubernetes import backups

    backups.make_restore(name, source, target, labels, options)


def drill(context: typer.Context, options: DrillOptions) -> None:
    """Test a backup by restoring it into a temporary instance.

    The drill checks and times the restore of a schedule's newest good backup, or of a backup in a store. With --store
    it runs locally; a PostgreSQL backup then needs the PostgreSQL binaries. Exits with 1 if
    the drill fails.

    \b
    Examples:
      matriarch drill --query 'SELECT count(*) > 0 FROM orders'
      matriarch drill orders-nightly
    """
    from matriarch.cli.commands.backups import drill as drills

    in_project = not (options.schedule or options.namespace) and Project.find().has_store
    if (options.schedule is None) == (options.store is None) and not in_project:
        usage("Specify either SCHEDULE, for a BackupSchedule in Kubernetes, or --store.")
    modes.refuse_unused_kubeconfig(options.schedule)
    if options.schedule is None:
        drills.run_local_drill(context, options)
    else:
        modes.refuse(context, modes.DRILL)
        drills.drill(options.schedule, options)


def wal(
    directory: Annotated[Path, typer.Option("--directory", help="Directory written by `restore --wal-archive`.")],
    store: Store = None,
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    socket: Annotated[Path | None, typer.Option("--socket", help="Socket path. Defaults to <directory>.wal.")] = None,
) -> None:
    """Serve archived WAL to a recovering PostgreSQL server.

    Run this while PostgreSQL recovers a directory written by `matriarch restore --wal-archive`.
    """
    from matriarch.cli.standalone.backups import physical

    physical.serve_wal(StoreOptions(store=store, endpoint=endpoint, key_file=key_file), directory, socket)
