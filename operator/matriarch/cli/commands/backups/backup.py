"""The commands that create, list, verify and delete backups."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from functools import partial
from typing import Annotated

import typer

from matriarch.cli import modes
from matriarch.cli.backup_options import BackupOptions, ExpireOptions, VerifyOptions
from matriarch.cli.commands.target import OR_INIT, require_name_for_namespace
from matriarch.cli.options import CatalogOptions, Name, Namespace, Yes, parse_rate
from matriarch.cli.standalone.backups.report_backup import reporting, send_test
from matriarch.cli.terminal import Exit, show_result, usage
from matriarch.common.console import warn
from matriarch.common.errors import Refused
from matriarch.local.notification import BackupReport
from matriarch.reports.health import Assessment
from matriarch.settings.project import DatabaseChoice, Project


def backup(context: typer.Context, options: BackupOptions) -> None:
    """Back up your project's database, a cluster, any PostgreSQL server or a SQLite file.

    After `matriarch init`, it needs no options and writes to every configured store. Otherwise give NAME for a cluster
    in Kubernetes, or --url and --store.

    \b
    Examples:
      matriarch backup
      matriarch backup orders --method physical
      matriarch backup --url file:./shop.db --store s3://acme/backups --key-file backup.key
    """
    project = Project.find()
    is_cluster = options.name is not None or (options.namespace is not None and options.store is None)
    if options.test_notification:
        if is_cluster:
            usage(modes.BACKUP["test_notification"])
        send_test(project, project.require_database(options.url).address)
        show_result({"sent": True}, "The test notification was accepted.", as_json=options.as_json)
        return
    with reporting(None if is_cluster else _notification_settings(project, options)) as report:
        _back_up(context, options, report)
    if report.has_new_omission:
        raise SystemExit(Exit.DEGRADED)


def _notification_settings(project: Project, options: BackupOptions) -> Project:
    """The backup of another database must not satisfy the project's monitor, so only exported settings apply to it."""
    if options.url is None:
        return project
    with contextlib.suppress(Refused):
        settings = project.beside_flags() if options.store else project
        own = settings.database(None, quiet=True) if settings.lookup("BACKUP_NOTIFY_URL") else None
        if own is None or own.identity == DatabaseChoice(options.url).identity:
            return settings
    return Project(project.root, env_files=())


def _back_up(context: typer.Context, options: BackupOptions, report: BackupReport) -> None:
    name = options.name
    url = options.url
    modes.check_name(name, "--url")
    parse_rate(options.max_rate)
    if options.store is None:
        require_name_for_namespace(name, options.namespace)
    if name is not None and url is not None:
        usage("Specify either NAME, for a cluster in Kubernetes, or --url and --store.")
    is_project = False
    if name is None and (choice := Project.find().database(url)):
        url = choice.url
        is_project = bool(choice.file) or not (options.url or options.store)
        if is_project and options.method == "logical":
            options = replace(options, database=options.database or choice.names)
    if modes.is_sqlite(url):
        modes.refuse(context, modes.BACKUP_SQLITE)
    else:
        _check_method(context, options, url)
    if url is None or not (options.store or Project.find().has_store):
        name = name or usage(f"Specify what to back up: the NAME of a cluster, or --url and --store. {OR_INIT}")
        from matriarch.cli.kubernetes.backups import make_backup

        make_backup(name, options, is_method_given=modes.given(context, "method"))
        return
    from matriarch.cli.standalone.backups.create import back_up

    report.assess = partial(_assess, options)
    back_up(url, options, report, is_compress_given=modes.given(context, "compress"))
    if is_project:
        _report_stale_database(url)
    if options.store is None and not modes.is_sqlite(url):
        _warn_of_other_server(DatabaseChoice(url))


async def _assess(options: BackupOptions) -> Assessment:
    from matriarch.cli.serve.options import ServeOptions
    from matriarch.cli.serve.settings import read_settings
    from matriarch.serve.server import assess_once

    same_backups = ServeOptions(
        url=options.url,
        store=options.store,
        endpoint=options.endpoint,
        key_file=options.key_file,
        unencrypted=options.unencrypted,
    )
    return await assess_once(read_settings(same_backups, quiet=True))


def _warn_of_other_server(source: DatabaseChoice) -> None:
    """A clone keeps its system identifier, so the store cannot tell a staging copy from a replica."""
    with contextlib.suppress(Refused):
        project = Project.find()
        own = project.saved_database() if project.is_initialized else None
        if own is not None and own.identity.server not in ("", source.identity.server):
            warn(
                f"This backup of {source.address} is in the store of {own.address}, where `restore` may choose it. If "
                "that server is a separate copy, delete the backup with `delete-backup`, and use another --store."
            )


def _report_stale_database(url: str) -> None:
    """The backup is taken first, because the application may still use this database."""
    from matriarch.local.ownership.stale_database import has_saved_copy, require_current_database

    project = Project.find()
    try:
        require_current_database(project, url)
    except Refused as error:
        warn(f"{error} [{error.reason}]")
        if has_saved_copy(project):  # Otherwise, a setting of the application still names this database.
            raise SystemExit(Exit.DEGRADED) from error


def _check_method(context: typer.Context, options: BackupOptions, url: str | None) -> None:
    name = options.name
    method = options.method
    form = options.form
    if method not in ("logical", "physical"):
        usage(f"--method must be logical or physical, not {method}.")
    if form not in ("plain", "directory") or (form == "directory" and method != "logical"):
        usage(
            f"Cannot use --format {form}: the format must be plain or directory, and directory requires a logical "
            "backup."
        )
    if name is not None and url is None:
        modes.refuse(context, modes.BACKUP)
        if form != "directory" and modes.given(context, "jobs"):
            usage("In Kubernetes, --jobs requires --format directory. Omit it for other backups.")
    if options.pgdata is not None and method != "physical":
        usage("--pgdata requires --method physical.")
    if method == "physical" and options.database:
        usage("A physical backup covers the whole server. Omit --database.")
    if options.incremental and method != "physical":
        usage("Only physical backups can be incremental: use --method physical --incremental.")
    if not options.incremental and modes.given(context, "max_increments"):
        usage("--max-increments requires --incremental.")


def backups(context: typer.Context, options: CatalogOptions, name: Name = None, namespace: Namespace = None) -> None:
    """List the backups of your project, a cluster (NAME) or a store (--store).

    \b
    Examples:
      matriarch backups
      matriarch backups orders
    """
    modes.check_name(name, "--store")
    if (name is None) == (options.store is None) and (name or namespace or not Project.find().has_store):
        usage(f"Specify either NAME, for a cluster in Kubernetes, or --store. {OR_INIT}")
    if name is None:
        from matriarch.cli.standalone.backups import listing

        listing.backups(options)
        return
    modes.refuse(context, modes.BACKUPS)
    from matriarch.cli.kubernetes.backups import list_backups

    list_backups(name, namespace, as_json=options.as_json)


def verify(options: VerifyOptions) -> None:
    """Verify the backups and archived WAL in a store.

    By default, this reads every byte for all clusters under the store's prefix. It reports damaged objects and their
    impact, the range that each physical backup and the WAL archive can restore, and any gaps. With --url, it
    compares a live database with a backup instead.

    Exits with 1 if anything is damaged, missing or different.
    """
    from matriarch.cli.standalone.backups import archive, listing
    from matriarch.cli.standalone.backups.verify import verify_all

    against = options.against
    is_chosen = against is not None or options.backup_id is not None
    only_one = options.quick or is_chosen
    if parse_rate(options.max_rate) and (options.recovery or (against is not None and not modes.is_sqlite(against))):
        usage("--max-rate cannot be combined with --recovery or --url, which read no backup data.")
    if options.recovery and (only_one or options.everything):
        usage("--recovery covers all backups without reading their data. Omit --backup, --url, --quick and --all.")
    if options.everything and only_one:
        usage("--all reads every backup in the store. Omit --backup, --url and --quick.")
    if options.quick and is_chosen:
        usage("--quick reads the newest backup. Omit --backup and --url.")
    if options.recovery:
        archive.show_recovery(options)
    elif only_one:
        listing.verify(options)
    else:
        verify_all(options)


def delete_backup(
    backup_ids: Annotated[list[str], typer.Argument(metavar="BACKUP", help="Backup name, ID or backup-DATE-IDPREFIX.")],
    options: CatalogOptions,
    last_good: Annotated[bool, typer.Option("--last-good", help="Allow deleting the last good backup.")] = False,
    yes: Yes = False,
) -> None:
    """Delete backups from a store.

    A backup that an incremental backup depends on can only be deleted together with it.
    """
    from matriarch.cli.standalone.backups import retention

    retention.delete(backup_ids, options, last_good=last_good, yes=yes)


def expire(options: ExpireOptions) -> None:
    """Delete old backups, and archived WAL that precedes every physical backup.

    In a project that sets BACKUP_RETENTION_DAYS, BACKUP_KEEP_WEEKLY, BACKUP_KEEP_MONTHLY or BACKUP_KEEP_YEARLY, this
    keeps the same period as `serve`. --keep-days and --keep-count replace that policy: a backup is then deleted unless
    one of them keeps it. The newest good backup is always kept, and without any rule, so is every backup.

    The first run marks the WAL files. A run at least an hour later deletes them.
    """
    from matriarch.cli.standalone.backups import retention

    retention.expire(options)
