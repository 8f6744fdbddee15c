"""The commands that create, list, verify and delete backups."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated

import typer

from matriarch.cli import modes
from matriarch.cli.options import (
    Databases,
    Endpoint,
    Jobs,
    Json,
    KeyFile,
    MaxRate,
    Name,
    Namespace,
    Store,
    Timeout,
    Unencrypted,
    Wait,
    parse_rate,
    wants_json,
)
from matriarch.cli.terminal import usage
from matriarch.decide.backup.chain import MAX_INCREMENTS


def backup(
    context: typer.Context,
    name: Name = None,
    url: Annotated[
        str | None,
        typer.Option("--url", help="postgresql://user@host/database or file:./dev.db. Defaults to DATABASE_URL."),
    ] = None,
    store: Store = None,
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    unencrypted: Annotated[bool, typer.Option("--unencrypted", help="Store the backup unencrypted.")] = False,
    compress: Annotated[bool, typer.Option("--compress/--no-compress")] = True,
    database: Databases = None,
    method: Annotated[str, typer.Option("--method", help="logical (SQL) or physical (data files).")] = "logical",
    form: Annotated[
        str,
        typer.Option(
            "--format", help="Logical format: plain, or directory to dump large databases with --jobs sessions."
        ),
    ] = "plain",
    pgdata: Annotated[Path | None, typer.Option("--pgdata", help="Data directory, for a physical backup.")] = None,
    jobs: Jobs = 2,
    max_rate: MaxRate = None,
    level: Annotated[int, typer.Option("--level", min=-7, max=19, help="zstd level of a physical backup.")] = 1,
    incremental: Annotated[
        bool, typer.Option("--incremental", help="Store only the changes since the newest usable physical backup.")
    ] = False,
    max_increments: Annotated[
        int, typer.Option("--max-increments", min=1, max=100, help="Incremental backups between full ones.")
    ] = MAX_INCREMENTS,
    same_database: Annotated[
        bool, typer.Option("--same-database", help="Continue a store that holds the backups of another SQLite file.")
    ] = False,
    namespace: Namespace = None,
    wait: Wait = True,
    timeout: Timeout = 86400.0,
    output: Json = "text",
) -> None:
    """Back up a cluster, any PostgreSQL server or a SQLite file.

    Give NAME for a cluster in Kubernetes, or --url and --store for any other database.
    """
    as_json = wants_json(output)
    modes.refuse_url_as_name(name, "--url")
    modes.refuse_unused_kubeconfig(name)
    if name is None and url is None and store is not None:
        url = os.environ.get("DATABASE_URL") or None
    if url is not None and modes.is_sqlite(url):
        if name is not None or store is None:
            usage("Specify --url and --store, without NAME, as in --url file:./dev.db --store ./backups.")
        modes.refuse(context, modes.BACKUP_SQLITE)
        from matriarch.cli.standalone.backups import sqlite

        sqlite.backup(
            url,
            store,
            endpoint=endpoint,
            key_files=key_file or [],
            unencrypted=unencrypted,
            compress=compress,
            same_database=same_database,
            max_rate=parse_rate(max_rate),
            as_json=as_json,
        )
        return
    if same_database:
        usage(modes.BACKUP["same_database"])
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
    by_hand = method == "physical" and name is None
    if by_hand != (pgdata is not None) or (by_hand and url is None) or (method == "physical" and database):
        usage(
            "A physical backup covers the whole server and, outside Kubernetes, must run where its files are: "
            "use --method physical --url U --pgdata DIR, without --database."
        )
    if incremental and method != "physical":
        usage("Only physical backups can be incremental: use --method physical --incremental.")
    if not incremental and modes.given(context, "max_increments"):
        usage("--max-increments requires --incremental.")
    increments, rate = max_increments if incremental else None, parse_rate(max_rate)
    if url is not None:
        if name is not None or store is None:
            usage("Specify either NAME, for a cluster in Kubernetes, or --url and --store.")
        if pgdata is not None:
            from matriarch.cli.standalone.backups import physical_backup

            physical_backup.backup(
                url,
                store,
                pgdata,
                endpoint=endpoint,
                key_files=key_file or [],
                unencrypted=unencrypted,
                jobs=jobs,
                max_rate=rate,
                level=level,
                max_increments=increments,
                as_json=as_json,
            )
            return
        from matriarch.cli.standalone import context as standalone_context

        standalone_context.backup(
            url,
            store,
            endpoint=endpoint,
            key_files=key_file or [],
            unencrypted=unencrypted,
            compress=compress,
            directory=form == "directory",
            jobs=jobs,
            max_rate=rate,
            databases=database or [],
            as_json=as_json,
        )
        return
    if name is None:
        usage("Specify what to back up: the NAME of a cluster, or --url and --store.")
    from matriarch.cli.kubernetes import cluster

    cluster.make_backup(
        name,
        namespace,
        store=store,
        method=method if modes.given(context, "method") else None,
        jobs=jobs if form == "directory" else None,
        max_increments=increments,
        max_rate=max_rate,
        wait=wait,
        timeout=timeout,
        as_json=as_json,
    )


def backups(
    context: typer.Context,
    name: Name = None,
    store: Store = None,
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    namespace: Namespace = None,
    output: Json = "text",
) -> None:
    """List the backups of a cluster (NAME) or a store (--store)."""
    as_json = wants_json(output)
    modes.refuse_url_as_name(name, "--store")
    modes.refuse_unused_kubeconfig(name)
    if (name is None) == (store is None):
        usage("Specify either NAME, for a cluster in Kubernetes, or --store.")
    if store is not None:
        from matriarch.cli.standalone.backups import listing

        listing.backups(store, endpoint=endpoint, key_files=key_file or [], as_json=as_json)
        return
    modes.refuse(context, modes.BACKUPS)
    from matriarch.cli.kubernetes import cluster

    assert name is not None
    cluster.list_backups(name, namespace, as_json=as_json)


def verify(
    store: Annotated[str, typer.Option("--store", help="An s3://, gs:// or azure:// URL, or a directory.")],
    backup_id: Annotated[
        str | None, typer.Option("--backup", help="Verify only this backup: name, ID, backup-DATE-IDPREFIX, or latest.")
    ] = None,
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    against: Annotated[
        str | None, typer.Option("--against", help="Compare the backup with the database at this URL.")
    ] = None,
    recovery: Annotated[
        bool, typer.Option("--recovery", help="Show the recovery window without reading any backup.")
    ] = False,
    quick: Annotated[
        bool, typer.Option("--quick", help="Read only the newest backup and the list of WAL files.")
    ] = False,
    everything: Annotated[bool, typer.Option("--all", help="Read all backups and WAL. This is the default.")] = False,
    allow_unencrypted: Unencrypted = False,
    max_rate: MaxRate = None,
    output: Json = "text",
) -> None:
    """Verify the backups and archived WAL in a store.

    By default, this reads every byte for all clusters under the store's prefix. It reports damaged objects and their
    impact, the range that each physical backup and the WAL archive can restore, and any gaps. With --against, it
    compares a live database with a backup instead.

    Exits with 1 if anything is damaged, missing or different.
    """
    rate = parse_rate(max_rate)
    if rate is not None and (recovery or (against is not None and not modes.is_sqlite(against))):
        usage("--max-rate cannot be combined with --recovery or --against, which read no backup data.")
    if recovery:
        if against is not None or backup_id is not None or quick or everything:
            usage(
                "--recovery covers all backups without reading their data. Omit --backup, --against, --quick and --all."
            )
        from matriarch.cli.standalone.backups import archive

        archive.show_recovery(store, endpoint=endpoint, key_files=key_file or [], as_json=wants_json(output))
        return
    only_one = quick or against is not None or backup_id is not None
    if everything and only_one:
        usage("--all reads every backup in the store. Omit --backup, --against and --quick.")
    if quick and (against is not None or backup_id is not None):
        usage("--quick reads the newest backup. Omit --backup and --against.")
    if not only_one:
        from matriarch.cli.standalone.backups import verify as standalone_verify

        standalone_verify.verify_all(
            store,
            endpoint=endpoint,
            key_files=key_file or [],
            allow_unencrypted=allow_unencrypted,
            max_rate=rate,
            as_json=wants_json(output),
        )
        return
    from matriarch.cli.standalone.backups import listing

    listing.verify(
        store,
        backup_id or "latest",
        endpoint=endpoint,
        key_files=key_file or [],
        against=against,
        allow_unencrypted=allow_unencrypted,
        max_rate=rate,
        as_json=wants_json(output),
    )


def delete_backup(
    backup_ids: Annotated[list[str], typer.Argument(metavar="BACKUP", help="Backup name, ID or backup-DATE-IDPREFIX.")],
    store: Annotated[str, typer.Option("--store", help="An s3://, gs:// or azure:// URL, or a directory.")],
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    last_good: Annotated[bool, typer.Option("--last-good", help="Allow deleting the last good backup.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    output: Json = "text",
) -> None:
    """Delete backups from a store.

    A backup that an incremental backup depends on can only be deleted together with it.
    """
    from matriarch.cli.standalone.backups import delete

    delete.delete(
        backup_ids,
        store,
        endpoint=endpoint,
        key_files=key_file or [],
        last_good=last_good,
        yes=yes,
        as_json=wants_json(output),
    )


def expire(
    store: Annotated[str, typer.Option("--store", help="An s3://, gs:// or azure:// URL, or a directory.")],
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    window: Annotated[
        int | None,
        typer.Option("--window-days", min=0, max=36500, help="Also keep the WAL of this many recent days."),
    ] = None,
    keep_days: Annotated[
        int | None, typer.Option("--keep-days", min=1, max=36500, help="Keep the SQLite backups of this many days.")
    ] = None,
    keep_count: Annotated[
        int | None, typer.Option("--keep-count", min=1, help="Keep this many of the newest good SQLite backups.")
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be deleted.")] = False,
    output: Json = "text",
) -> None:
    """Delete old SQLite backups, or archived WAL that precedes every physical backup.

    For SQLite, a backup is deleted unless --keep-days or --keep-count keeps it. The newest good backup is always kept,
    and without either option, so is every backup.

    For PostgreSQL, the first run marks the WAL files. A run at least an hour later deletes them.
    """
    from matriarch.cli.standalone.backups import retention

    retention.expire(
        store,
        endpoint=endpoint,
        key_files=key_file or [],
        window_days=window,
        keep_days=keep_days,
        keep_count=keep_count,
        dry_run=dry_run,
        as_json=wants_json(output),
    )
