"""The `restore` and `drill` commands, and `wal`, which serves WAL to a manual recovery."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from matriarch.cli import modes, terminal
from matriarch.cli.kubernetes.name_completion import complete_cluster
from matriarch.cli.options import (
    BackupId,
    Databases,
    Endpoint,
    Jobs,
    Json,
    KeyFile,
    MaxRate,
    Namespace,
    Store,
    Timeout,
    Unencrypted,
    Wait,
    parse_rate,
    wants_json,
)
from matriarch.cli.terminal import confirm, usage
from matriarch.common.typed_time import to_rfc3339

if TYPE_CHECKING:
    from matriarch.decide.restore.pitr import Target


def restore(
    context: typer.Context,
    name: Annotated[
        str | None,
        typer.Argument(
            help="Name of a DatabaseCluster. Requires --from.", show_default=False, autocompletion=complete_cluster
        ),
    ] = None,
    source: Annotated[
        str | None, typer.Option("--from", help="Name of a Backup resource, or any value of --backup.")
    ] = None,
    new: Annotated[str | None, typer.Option("--as", help="Name of the new cluster.")] = None,
    store: Store = None,
    backup_id: BackupId = "latest",
    to: Annotated[
        str | None,
        typer.Option("--to", help="The target: a postgresql:// URL of a superuser or an owner, or file:./dev.db."),
    ] = None,
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    database: Databases = None,
    table: Annotated[
        list[str] | None, typer.Option("--table", help="Put only this table beside the live ones. Can be repeated.")
    ] = None,
    into_schema: Annotated[
        str | None, typer.Option("--into-schema", help="New schema for --table. On SQLite, a prefix of the name.")
    ] = None,
    folder: Annotated[
        Path | None, typer.Option("--folder", help="Directory with space for the whole backup, for --table.")
    ] = None,
    in_place: Annotated[bool, typer.Option("--in-place", help="Replace the existing data.")] = False,
    skip_safety_backup: Annotated[
        bool,
        typer.Option(
            "--skip-safety-backup",
            help="Let a physical or SQLite in-place restore replace data that cannot be backed up.",
        ),
    ] = False,
    accept_data_loss: Annotated[
        bool, typer.Option("--accept-data-loss", help="Restore a lost shard although its last commits may be missing.")
    ] = False,
    application: Annotated[
        str | None,
        typer.Option("--application", help="Labels of workloads to stop during an in-place restore, such as app=shop."),
    ] = None,
    drop_old: Annotated[bool, typer.Option("--drop-old", help="Drop the replaced databases.")] = False,
    amcheck: Annotated[
        bool, typer.Option("--amcheck/--no-amcheck", help="Run pg_amcheck before using the restored data.")
    ] = True,
    allow_unencrypted: Unencrypted = False,
    trust_source: Annotated[bool, typer.Option("--trust-source", help="Accept dumps made by an old pg_dump.")] = False,
    to_directory: Annotated[
        Path | None, typer.Option("--to-directory", help="Empty directory to restore a physical backup into.")
    ] = None,
    reuse: Annotated[
        Path | None,
        typer.Option(
            "--reuse", help="Copy unchanged data of a physical backup from this data directory, which is not modified."
        ),
    ] = None,
    target: Annotated[str, typer.Option("--target", help="Physical recovery target: latest or immediate.")] = "latest",
    target_time: Annotated[
        str | None,
        typer.Option(
            "--target-time", help="Recover to this time, such as 2026-03-01T02:00:00Z or '2026-03-01 02:00:00+00'."
        ),
    ] = None,
    target_lsn: Annotated[
        str | None, typer.Option("--target-lsn", help="Recover to this LSN, such as 0/3000148.")
    ] = None,
    target_xid: Annotated[str | None, typer.Option("--target-xid", help="Recover to this transaction ID.")] = None,
    target_name: Annotated[str | None, typer.Option("--target-name", help="Recover to this restore point.")] = None,
    wal_archive: Annotated[
        bool,
        typer.Option(
            "--wal-archive", help="Replay archived WAL after a physical backup. A time, LSN, xid or name implies it."
        ),
    ] = False,
    restore_command: Annotated[
        str | None,
        typer.Option(
            "--restore-command",
            help="Fetch WAL with this command instead of from `matriarch wal`. Requires --wal-archive.",
        ),
    ] = None,
    accept_suspect: Annotated[
        bool, typer.Option("--accept-suspect", help="Accept a physical backup with page checksum failures.")
    ] = False,
    jobs: Jobs = 2,
    max_rate: MaxRate = None,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    namespace: Namespace = None,
    wait: Wait = True,
    timeout: Timeout = 86400.0,
    output: Json = "text",
) -> None:
    """Restore a backup into a cluster, a server, a directory or a SQLite file.

    In Kubernetes, give NAME, --from, and either --in-place or --as (new cluster). Without Kubernetes, give --store,
    with --to for a logical or SQLite backup, or --to-directory for a physical one.

    With --table and --into-schema, tables of any backup are copied into the running database of NAME or --to.
    """
    as_json, rate = wants_json(output), parse_rate(max_rate)
    modes.refuse_url_as_name(name, "--to")
    modes.refuse_unused_kubeconfig(name)
    target_time = target_time and to_rfc3339(target_time)
    points = {"time": target_time, "lsn": target_lsn, "xid": target_xid, "name": target_name}
    wal_archive = wal_archive or any(value is not None for value in points.values())
    to_sqlite = store is not None and modes.is_sqlite(to)
    if to_sqlite:
        modes.refuse(context, modes.RESTORE_SQLITE)
    if database and not all(database):
        usage("--database needs a name.")
    if database and len(database) > 1 and (table or store is None):
        usage("With NAME or --table, --database can be given only once.")
    only_database = database[0] if database else None
    if table or into_schema is not None:
        if not table or not into_schema:
            usage("Specify both --table T and --into-schema S.")
        modes.refuse(context, modes.RESTORE_TABLES)
        wal_archive = wal_archive or modes.given(context, "target")
        source = source or ("latest" if store is None else None)
    elif folder is not None and store is not None:
        usage("--folder requires --table.")
    if accept_data_loss and (name is None or not in_place):
        usage("--accept-data-loss requires the NAME of a lost shard, and --in-place.")
    if reuse is not None and to_directory is None:
        usage("--reuse copies files into a new data directory and requires --to-directory DIR.")
    if store is not None:
        if (to is None) == (to_directory is None) or name is not None or source is not None:
            usage(
                "--store takes no NAME or --from and requires one destination: --to URL, or --to-directory DIR "
                "for a physical backup."
            )
        if to_directory is not None:
            modes.refuse(context, modes.RESTORE_DIRECTORY)
            if restore_command is not None and not wal_archive:
                usage("--restore-command fetches archived WAL and requires --wal-archive.")
            from matriarch.cli.standalone.backups import physical

            physical.restore(
                store,
                backup_id,
                to_directory,
                endpoint=endpoint,
                key_files=key_file or [],
                target=_target(target, points),
                restore_command=(
                    restore_command or f"matriarch-wal --socket {physical.wal_socket(to_directory)} fetch %f %p"
                )
                if wal_archive
                else None,
                allow_unencrypted=allow_unencrypted,
                accept_suspect=accept_suspect,
                reuse=reuse,
                jobs=jobs,
                max_rate=rate,
                as_json=as_json,
            )
            return
        assert to is not None
        if table and into_schema:
            from matriarch.cli.standalone.backups import tables

            tables.restore(
                store,
                backup_id,
                to,
                endpoint=endpoint,
                key_files=key_file or [],
                names=table,
                into_schema=into_schema,
                database=only_database,
                target=_target(target, points) if wal_archive else None,
                folder=folder,
                timeout=timeout,
                allow_unencrypted=allow_unencrypted,
                trust_source=trust_source,
                max_rate=rate,
                as_json=as_json,
            )
            return
        if to_sqlite:
            from matriarch.cli.standalone.backups import sqlite

            sqlite.restore(
                store,
                backup_id,
                to,
                endpoint=endpoint,
                key_files=key_file or [],
                in_place=in_place,
                drop_old=drop_old,
                allow_unencrypted=allow_unencrypted,
                max_rate=rate,
                yes=yes,
                as_json=as_json,
            )
            return
        modes.refuse(context, modes.RESTORE_TO)
        from matriarch.cli.standalone.backups import logical_restore
        from matriarch.sql.server import Server

        if in_place:
            server = terminal.call_or_exit(lambda: Server.from_url(to))
            if not database and server.database not in (None, "postgres"):
                database = [str(server.database)]  # the same rule as for `backup --url`
            if server.database not in (None, "postgres", *(database or ())):
                usage(
                    f"The URL names the database {server.database}, but --database does not. To replace the selected "
                    "databases, end the URL with /postgres. To restore one under a new name, omit --in-place."
                )
            what = f"database {', '.join(database)}" if database else "all databases in the backup"
            confirm(f"Replace {what} at {server.address}?", yes=yes)

        logical_restore.restore_to(
            store,
            backup_id,
            to,
            endpoint=endpoint,
            key_files=key_file or [],
            in_place=in_place,
            drop_old=drop_old,
            databases=database or [],
            allow_unencrypted=allow_unencrypted,
            trust_source=trust_source,
            amcheck=amcheck,
            jobs=jobs,
            max_rate=rate,
            as_json=as_json,
        )
        return
    if name is None or source is None:
        usage("Specify NAME and --from BACKUP for Kubernetes, or --store S and --to URL.")
    if not table and in_place == (new is not None):
        usage("Specify either --as NEW, for a new cluster, or --in-place.")
    modes.refuse(context, modes.RESTORE)
    requested = _target(target, points)
    moment = requested if wal_archive or target != "latest" else None
    if skip_safety_backup and not in_place:
        usage("--skip-safety-backup requires --in-place: a restore into a new cluster replaces nothing.")
    if application is not None and not in_place:
        usage("--application requires --in-place: a new cluster has no application to stop.")
    labels = dict(part.partition("=")[::2] for part in (application or "").split(",") if part)
    if application is not None and (not labels or not all(labels) or any("=" not in p for p in application.split(","))):
        usage("--application must be one or more labels, such as app=shop,tier=web.")
    if in_place:
        what = f"database {only_database}" if only_database else "all databases"
        confirm(f"Replace {what} of {name}?", yes=yes)
    from matriarch.cli.kubernetes import cluster, restore_source

    if source == "latest" and moment is not None:
        source = restore_source.latest_for_target(name, namespace, moment, in_place=in_place)
    cluster.make_restore(
        name,
        source,
        namespace,
        to=new or name,
        in_place=in_place,
        skip_safety=skip_safety_backup,
        accept_data_loss=accept_data_loss,
        application=labels,
        database=only_database,
        tables={"names": table, "intoSchema": into_schema} if table else None,
        moment=moment,
        max_rate=max_rate,
        wait=wait,
        timeout=timeout,
        as_json=as_json,
    )


def drill(
    context: typer.Context,
    schedule: Annotated[str | None, typer.Argument(help="Name of a BackupSchedule.", show_default=False)] = None,
    store: Store = None,
    backup_id: BackupId = "latest",
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    wal_archive: Annotated[
        bool, typer.Option("--wal-archive", help="Replay all archived WAL after a physical backup.")
    ] = False,
    folder: Annotated[Path | None, typer.Option("--folder", help="Directory with space for the restored data.")] = None,
    query: Annotated[
        list[str] | None,
        typer.Option("--query", help="SQL that must succeed, and be true if boolean. Can be repeated."),
    ] = None,
    database: Annotated[str, typer.Option("--database", "-d", help="Database for --query.")] = "app",
    heapallindexed: Annotated[bool, typer.Option("--heapallindexed", help="Check that every row is indexed.")] = False,
    allow_unencrypted: Unencrypted = False,
    namespace: Namespace = None,
    wait: Wait = True,
    timeout: Timeout = 86400.0,
    output: Json = "text",
) -> None:
    """Test a backup by restoring it into a temporary instance.

    The drill checks and times the restore of a schedule's newest good backup, or of a backup in a store. With --store
    it runs locally; a PostgreSQL backup then needs the PostgreSQL binaries and a user other than root. Exits with 1 if
    the drill fails.
    """
    from matriarch.cli.commands.backups import drill as drills

    if (schedule is None) == (store is None):
        usage("Specify either SCHEDULE, for a BackupSchedule in Kubernetes, or --store.")
    modes.refuse_unused_kubeconfig(schedule)
    if store is not None:
        drills.run_local_drill(
            context,
            store,
            backup_id,
            endpoint=endpoint,
            key_files=key_file or [],
            folder=folder,
            archive=wal_archive,
            queries=query or [],
            database=database,
            heapallindexed=heapallindexed,
            allow_unencrypted=allow_unencrypted,
            timeout=timeout,
            as_json=wants_json(output),
        )
        return
    assert schedule is not None
    modes.refuse(context, modes.DRILL)
    drills.drill(schedule, namespace, wait=wait, timeout=timeout, as_json=wants_json(output))


def wal(
    store: Annotated[str, typer.Option("--store", help="An s3://, gs:// or azure:// URL, or a directory.")],
    directory: Annotated[Path, typer.Option("--directory", help="Directory written by `restore --wal-archive`.")],
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    socket: Annotated[Path | None, typer.Option("--socket", help="Socket path. Defaults to <directory>.wal.")] = None,
) -> None:
    """Serve archived WAL to a recovering PostgreSQL server.

    Run this while PostgreSQL recovers a directory written by `matriarch restore --wal-archive`.
    """
    from matriarch.cli.standalone.backups import physical

    physical.serve_wal(store, directory, endpoint=endpoint, key_files=key_file or [], socket=socket)


def _target(plain: str, points: dict[str, str | None]) -> Target:
    from matriarch.decide.restore.pitr import Target

    given = {kind: value for kind, value in points.items() if value is not None}
    if plain not in ("latest", "immediate"):
        usage(f"--target must be latest or immediate, not {plain}.")
    if len(given) > 1 or (given and plain != "latest"):
        usage("Specify only one target: --target, --target-time, --target-lsn, --target-xid or --target-name.")
    try:
        return Target(*next(iter(given.items()), (plain,)))
    except ValueError as error:
        usage(f"{error}.")
