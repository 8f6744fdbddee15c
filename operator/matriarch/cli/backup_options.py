"""The options of the commands that work with backups. `commands/backups/` checks them and chooses the mode."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from matriarch.cli.kubernetes.name_completion import complete_cluster
from matriarch.cli.options import (
    BackupId,
    CatalogOptions,
    Databases,
    Jobs,
    MaxRate,
    Name,
    Namespace,
    StoreOptions,
    Unencrypted,
    Wait,
    WorkTimeout,
    Yes,
)
from matriarch.cli.terminal import usage
from matriarch.common.typed_time import to_rfc3339
from matriarch.decide.backup.chain import MAX_INCREMENTS

if TYPE_CHECKING:
    from matriarch.decide.restore.pitr import Target


@dataclass(frozen=True, kw_only=True, repr=False)
class BackupOptions(StoreOptions):
    name: Name = None
    url: Annotated[
        str | None,
        typer.Option("--url", help="postgresql://user@host/database or file:./dev.db. Defaults to the project's."),
    ] = None
    unencrypted: Annotated[bool, typer.Option("--unencrypted", help="Store the backup unencrypted.")] = False
    compress: Annotated[bool, typer.Option("--compress/--no-compress")] = True
    database: Databases = None
    method: Annotated[str, typer.Option("--method", help="logical (SQL) or physical (data files).")] = "logical"
    form: Annotated[
        str,
        typer.Option(
            "--format", help="Logical format: plain, or directory to dump large databases with --jobs sessions."
        ),
    ] = "plain"
    pgdata: Annotated[
        Path | None,
        typer.Option("--pgdata", help="Read a physical backup from this data directory, not through the connection."),
    ] = None
    jobs: Jobs = 2
    max_rate: MaxRate = None
    level: Annotated[int, typer.Option("--level", min=-7, max=19, help="zstd level of a physical backup.")] = 1
    incremental: Annotated[
        bool, typer.Option("--incremental", help="Store only the changes since the newest usable physical backup.")
    ] = False
    max_increments: Annotated[
        int, typer.Option("--max-increments", min=1, max=100, help="Incremental backups between full ones.")
    ] = MAX_INCREMENTS
    same_database: Annotated[
        bool, typer.Option("--same-database", help="Use a store that has the backups of another database.")
    ] = False
    test_notification: Annotated[
        bool, typer.Option("--test-notification", help="Only send a test message to BACKUP_NOTIFY_URL.")
    ] = False
    namespace: Namespace = None
    wait: Wait = True
    timeout: WorkTimeout = None


@dataclass(frozen=True, kw_only=True, repr=False)
class RestoreOptions(StoreOptions):
    name: Annotated[
        str | None,
        typer.Argument(
            help="Name of a DatabaseCluster. Requires --backup.", show_default=False, autocompletion=complete_cluster
        ),
    ] = None
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be restored, and where.")] = False
    in_place: Annotated[bool, typer.Option("--in-place", help="Replace the existing data.")] = False
    new: Annotated[str | None, typer.Option("--as", help="Name of the new cluster.")] = None
    backup_id: BackupId = "latest"
    to: Annotated[
        str | None,
        typer.Option("--to", help="The target: a postgresql:// URL of a superuser or an owner, or file:./dev.db."),
    ] = None
    database: Databases = None
    table: Annotated[
        list[str] | None, typer.Option("--table", help="Put only this table beside the live ones. Can be repeated.")
    ] = None
    into_schema: Annotated[
        str | None, typer.Option("--into-schema", help="New schema for --table. On SQLite, a prefix of the name.")
    ] = None
    folder: Annotated[
        Path | None,
        typer.Option("--scratch", help="Directory with space for the whole backup, for --table or PITR."),
    ] = None
    skip_safety_backup: Annotated[
        bool,
        typer.Option(
            "--skip-safety-backup",
            help="Let a physical or SQLite in-place restore replace data that cannot be backed up.",
        ),
    ] = False
    accept_data_loss: Annotated[
        bool, typer.Option("--accept-data-loss", help="Restore a lost shard although its last commits may be missing.")
    ] = False
    application: Annotated[
        str | None,
        typer.Option("--application", help="Labels of workloads to stop during an in-place restore, such as app=shop."),
    ] = None
    drop_old: Annotated[bool, typer.Option("--drop-old", help="Drop the replaced databases.")] = False
    amcheck: Annotated[
        bool, typer.Option("--amcheck/--no-amcheck", help="Run pg_amcheck before using the restored data.")
    ] = True
    allow_unencrypted: Unencrypted = False
    exclude_schema: Annotated[
        list[str] | None, typer.Option("--exclude-schema", help="Leave this schema out of a logical restore.")
    ] = None
    exclude_extension: Annotated[
        list[str] | None, typer.Option("--exclude-extension", help="Leave this extension out of a logical restore.")
    ] = None
    locale_fallback: Annotated[
        bool, typer.Option("--locale-fallback", help="If the target lacks a locale of the backup, use its default.")
    ] = False
    trust_source: Annotated[bool, typer.Option("--trust-source", help="Accept dumps made by an old pg_dump.")] = False
    to_directory: Annotated[
        Path | None, typer.Option("--to-directory", help="Empty directory to restore a physical backup into.")
    ] = None
    reuse: Annotated[
        Path | None,
        typer.Option(
            "--reuse", help="Copy unchanged data of a physical backup from this data directory, which is not modified."
        ),
    ] = None
    target: Annotated[str, typer.Option("--target", help="Physical recovery target: latest or immediate.")] = "latest"
    target_time: Annotated[
        str | None,
        typer.Option(
            "--target-time", help="Recover to this time, such as 2026-03-01T02:00:00Z, '14:05 UTC' or '5 minutes ago'."
        ),
    ] = None
    target_lsn: Annotated[str | None, typer.Option("--target-lsn", help="Recover to this LSN, such as 0/3000148.")] = (
        None
    )
    target_xid: Annotated[str | None, typer.Option("--target-xid", help="Recover to this transaction ID.")] = None
    target_name: Annotated[str | None, typer.Option("--target-name", help="Recover to this restore point.")] = None
    wal_archive: Annotated[
        bool,
        typer.Option(
            "--wal-archive", help="Replay archived WAL after a physical backup. A time, LSN, xid or name implies it."
        ),
    ] = False
    restore_command: Annotated[
        str | None,
        typer.Option(
            "--restore-command",
            help="Fetch WAL with this command instead of from `matriarch wal`. Requires --wal-archive.",
        ),
    ] = None
    accept_suspect: Annotated[
        bool, typer.Option("--accept-suspect", help="Accept a physical backup with page checksum failures.")
    ] = False
    jobs: Jobs = 2
    max_rate: MaxRate = None
    yes: Yes = False
    namespace: Namespace = None
    wait: Wait = True
    timeout: WorkTimeout = None

    @property
    def only_database(self) -> str | None:
        return self.database[0] if self.database else None

    @property
    def target_points(self) -> dict[str, str]:
        """The values of the --target-KIND options that are given, by kind."""
        time = self.target_time and to_rfc3339(self.target_time)
        points = {"time": time, "lsn": self.target_lsn, "xid": self.target_xid, "name": self.target_name}
        return {kind: value for kind, value in points.items() if value is not None}

    def recovery_target(self) -> Target:
        from matriarch.decide.restore.pitr import Target

        given = self.target_points
        if self.target not in ("latest", "immediate"):
            usage(f"--target must be latest or immediate, not {self.target}.")
        if len(given) > 1 or (given and self.target != "latest"):
            usage("Specify only one target: --target, --target-time, --target-lsn, --target-xid or --target-name.")
        try:
            return Target(*next(iter(given.items()), (self.target,)))
        except ValueError as error:
            usage(f"{error}.")


@dataclass(frozen=True, kw_only=True, repr=False)
class DrillOptions(StoreOptions):
    schedule: Annotated[str | None, typer.Argument(help="Name of a BackupSchedule.", show_default=False)] = None
    backup_id: BackupId = "latest"
    wal_archive: Annotated[
        bool, typer.Option("--wal-archive", help="Replay all archived WAL after a physical backup.")
    ] = False
    folder: Annotated[Path | None, typer.Option("--scratch", help="Directory with space for the restored data.")] = None
    query: Annotated[
        list[str] | None,
        typer.Option("--query", help="SQL that must succeed, and be true if boolean. Can be repeated."),
    ] = None
    database: Annotated[
        str, typer.Option("--database", "-d", help="Database for --query.", show_default="the project's, or app")
    ] = "app"
    heapallindexed: Annotated[bool, typer.Option("--heapallindexed", help="Check that every row is indexed.")] = False
    allow_unencrypted: Unencrypted = False
    namespace: Namespace = None
    wait: Wait = True
    timeout: WorkTimeout = None


@dataclass(frozen=True, kw_only=True, repr=False)
class VerifyOptions(CatalogOptions):
    backup_id: Annotated[
        str | None, typer.Option("--backup", help="Verify only this backup: name, ID, backup-DATE-IDPREFIX, or latest.")
    ] = None
    against: Annotated[str | None, typer.Option("--url", help="Compare the backup with the database at this URL.")] = (
        None
    )
    recovery: Annotated[
        bool, typer.Option("--recovery", help="Show the recovery window without reading any backup.")
    ] = False
    quick: Annotated[bool, typer.Option("--quick", help="Read only the newest backup and the list of WAL files.")] = (
        False
    )
    everything: Annotated[bool, typer.Option("--all", help="Read all backups and WAL. This is the default.")] = False
    allow_unencrypted: Unencrypted = False
    max_rate: MaxRate = None


@dataclass(frozen=True, kw_only=True, repr=False)
class ExpireOptions(CatalogOptions):
    window_days: Annotated[
        int | None,
        typer.Option(
            "--window-days",
            min=0,
            max=36500,
            help="Keep every time of this many days restorable. Default: the days of the backups.",
        ),
    ] = None
    keep_days: Annotated[
        int | None, typer.Option("--keep-days", min=1, max=36500, help="Keep the backups of this many days.")
    ] = None
    keep_count: Annotated[
        int | None, typer.Option("--keep-count", min=1, help="Keep this many of the newest good backups.")
    ] = None
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be deleted.")] = False
