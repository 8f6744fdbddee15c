"""List the backups in a store and verify a single backup, without Kubernetes."""

from __future__ import annotations

from datetime import UTC
from typing import Literal

from matriarch.backup.postgresql.dump.database import translate_errors
from matriarch.backup.postgresql.load import loader, restore
from matriarch.backup.postgresql.load.naming import renamed_by_url
from matriarch.backup.postgresql.wal_archive.overview import read_everything
from matriarch.backup.postgresql.wal_archive.restorable import Restorable
from matriarch.backup.sqlite.compare import compare as compare_sqlite
from matriarch.cli import modes
from matriarch.cli.backup_options import VerifyOptions
from matriarch.cli.backup_table import backup_table
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.backups.recovery_window import print_recovery, recovery_json, stated_windows
from matriarch.cli.standalone.context import StoreAccess, describe
from matriarch.cli.terminal import Exit, show, show_json
from matriarch.common import console
from matriarch.common.console import note
from matriarch.common.database_url import sqlite_path
from matriarch.common.errors import Refused
from matriarch.common.plural import counted
from matriarch.common.progress import ProgressTracker, size
from matriarch.common.reasons import Reason
from matriarch.decide.migration.deploy_backups import deploy_after_manifest
from matriarch.local.listing import BackupState, FolderListing, list_folder, remaining_failure
from matriarch.repository import manifest_reader, ownership
from matriarch.repository.folders import FolderSummary, summarize
from matriarch.repository.manifest import Manifest, OpenedManifest
from matriarch.repository.names import timestamp
from matriarch.settings.stores import address
from matriarch.sql.server import Server, Session


def backups(options: StoreOptions) -> None:
    StoreAccess(options).in_each_store(lambda access: _list(access, options))


def _format_table(folder: FolderListing) -> str:
    manifests = folder.catalog.manifests
    head: tuple[str, ...]
    if all(manifest.body.sqlite is not None for manifest in manifests):
        head = ("BACKUP", "FINISHED", "SIZE", "STORED", "ROWS", "DATABASE", "STATE")
        rows = [_sqlite_row(manifest, folder.states[manifest.body.id]) for manifest in manifests]
    else:
        head = ("BACKUP", "TYPE", "FINISHED", "SIZE", "STORED", "CLUSTER", "POSTGRESQL", "STATE")
        rows = [_postgresql_row(manifest, folder.states[manifest.body.id]) for manifest in manifests]
    deploys = [deploy_after_manifest(manifest.body.schedule) for manifest in manifests]
    return backup_table(head, rows, deploys)


def _list(access: StoreAccess, options: StoreOptions) -> None:
    as_json = options.as_json

    def work() -> tuple[list[FolderListing], dict[str, FolderSummary]]:
        keys = access.keys
        folders = [list_folder(store, keys) for store in access.open_generations()]
        if any(folder.catalog.manifests or folder.catalog.broken for folder in folders):
            return folders, {}
        return folders, summarize(access.open(), ownership.folders(access.open()))

    folders, subfolders = access.call(work, "reading manifests")
    damaged = [broken for folder in folders for broken in folder.catalog.broken]
    restorable = folders[0].restorable  # Only the newest generation's archive still grows.
    with_backups = [folder for folder in folders if folder.catalog.manifests]
    if as_json:
        show_json(_listing_json(folders, restorable, subfolders))
    elif with_backups:
        for folder in with_backups:
            if len(folders) > 1:
                show(console.printable(f"In {folder.address}:"))
            show(_format_table(folder))
    elif subfolders:
        note("There are no backups directly under this prefix. Choose one of these clusters:")
        store_url = (options.store or address(access.spec)).rstrip("/")
        for name, summary in subfolders.items():
            show(f"{store_url}/{name}")
            note(f"  {_folder_text(summary)}")  # on stderr, because scripts read the addresses
        raise SystemExit(Exit.NOT_FOUND)
    else:
        note("The store holds no complete backup.")

    for broken in damaged:
        note(f"damaged: {broken.error}")
    for folder in folders:
        if folder.restorable.segments and not as_json:
            for first, last in stated_windows(folder.restorable):
                note(f"Point-in-time recovery: {first} to {last}")
    if restorable.archive_problem:
        note(f"warning: {restorable.archive_problem}")
    all_usable = all(state.usable for folder in folders for state in folder.states.values())
    if damaged or restorable.open_gap or not all_usable:
        raise SystemExit(Exit.DEGRADED)


def _listing_json(
    folders: list[FolderListing], restorable: Restorable, subfolders: dict[str, FolderSummary]
) -> dict[str, object]:
    listed: list[dict[str, object]] = []
    damaged: list[dict[str, str]] = []
    for folder in folders:
        for manifest in folder.catalog.manifests:
            state = folder.states[manifest.body.id]
            listed.append({**describe(manifest), "state": state.text, "folder": folder.address})
        damaged += [{"manifest": broken.key, "error": str(broken.error)} for broken in folder.catalog.broken]

    document: dict[str, object] = {"backups": listed, "damaged": damaged}
    if restorable.segments:
        document["recovery"] = recovery_json(restorable)
    if subfolders:
        document["folders"] = [_folder_json(name, summary) for name, summary in subfolders.items()]
    return document


def _folder_text(summary: FolderSummary) -> str:
    first = f"{summary.first_write.astimezone(UTC):%Y-%m-%d %H:%M:%S}"
    last = f"{summary.last_write.astimezone(UTC):%Y-%m-%d %H:%M:%S}"
    content = counted(summary.backups, "backup")
    if summary.last_segment:
        content += " and WAL"
    return f"{content}, {size(summary.stored_bytes)} stored, written from {first} to {last} UTC"


def _folder_json(folder: str, summary: FolderSummary) -> dict[str, object]:
    return {
        "folder": folder,
        "backups": summary.backups,
        "storedSize": summary.stored_bytes,
        "firstWrite": timestamp(summary.first_write),
        "lastWrite": timestamp(summary.last_write),
    }


def _sqlite_row(manifest: Manifest, state: BackupState) -> tuple[str, ...]:
    body = manifest.body
    assert body.sqlite is not None
    database = body.origin.cluster or body.sqlite.path
    return (
        body.name,
        console.ago(body.finished),
        size(body.size),
        size(body.stored_size),
        str(body.rows),
        database,
        state.text,
    )


def _postgresql_row(manifest: Manifest, state: BackupState) -> tuple[str, ...]:
    body = manifest.body
    return (
        body.name,
        _type(manifest),
        console.ago(body.finished),
        size(body.size),
        size(body.stored_size),
        body.origin.cluster or "-",
        body.origin.server_version,
        state.text,
    )


def _type(manifest: Manifest) -> str:
    return "incremental" if manifest.body.parent is not None else manifest.body.kind


def _show_intact(opened: OpenedManifest, ancestors: list[str]) -> None:
    body = opened.body
    if body.sqlite:
        content = "database"
        unread = "No other backup"
    else:
        content = "SQL" if body.physical is None else "files"
        unread = "No other backup and no WAL"
    show(f"{body.name} is intact: verified every byte of {size(body.size)} of {content}.")
    if ancestors:
        note(f"the backups that it depends on are also intact: {', '.join(ancestors)}")
    if body.suspect:
        note("Suspect: pages failed their checksums during the backup, so it does not count as a good backup")
    note(f"{unread} was read. Omit --backup and --quick to verify the whole store.")


def verify(options: VerifyOptions) -> None:
    against = options.against
    file = sqlite_path(against) if against is not None and modes.is_sqlite(against) else None
    access = StoreAccess.for_reading(
        options,
        options.backup_id or "latest",
        options.max_rate,
        prefer_good=False,
        url=against,
        only_own=against is None,
    )
    tracker = access.tracker
    stop = access.stop
    store = access.call(access.open_cluster, "looking for backups")
    keys = access.keys
    is_comparison = against is not None and file is None  # Only a logical backup has the hashes of its tables.
    kind: Literal["logical"] | None = "logical" if is_comparison and access.backup_id == "latest" else None
    opened = access.call(lambda: access.find_backup(kind, allow_unencrypted=not access.encrypts))

    ancestors: list[str] = []
    differences = {}
    restorable = None
    if against is not None:
        manifest_reader.require_engine(opened, sqlite=file is not None)
    if file is not None:
        differences = {file.name: access.call(lambda: compare_sqlite(store, opened, file, tracker, stop))}
    elif against is not None:
        differences = access.run(_compare(Server.from_url(against), opened, tracker))
    elif opened.body.kind == "physical":
        from matriarch.backup.postgresql.recovery.unpacking import verify as verify_physical

        ancestors += access.call(lambda: verify_physical(store, opened, tracker, stop, keys=keys))
    else:
        access.call(lambda: loader.check_object(store, opened, tracker, stop))
    if against is None and opened.body.sqlite is None:
        restorable = access.call(lambda: read_everything(store, keys)[1], "Checking the WAL")
    failure = access.call(lambda: remaining_failure(store, opened))

    mismatches = {name: messages for name, messages in differences.items() if messages}
    if options.as_json:
        document = {**describe(opened.manifest), "differences": mismatches, "tables": _tables_json(opened)}
        if restorable is not None:
            document["recovery"] = recovery_json(restorable)
        if failure is not None:
            document["failedCheck"] = str(failure)
        show_json(document)
    elif against is None:
        _show_intact(opened, ancestors)
        if restorable is not None:
            print_recovery(restorable)
    elif not mismatches:
        show(
            f"The database matches {opened.body.name}: all row counts and hashes are equal in "
            f"{counted(opened.body.tables, 'table')} with {counted(opened.body.rows, 'row')}."
        )

    for database, messages in mismatches.items():
        for difference in messages:
            note(console.printable(f"differs: database {database}, {difference}"))
    if failure is not None:
        note(f"warning: {opened.body.name} {failure}, and does not count as good until that check passes")
    if mismatches or failure is not None or (restorable is not None and restorable.recovery.gaps):
        raise SystemExit(Exit.DEGRADED)


def _tables_json(opened: OpenedManifest) -> list[dict[str, object]]:
    tables: list[dict[str, object]] = [
        {"database": database.name, "schema": table.schema, "table": table.name, "rows": table.rows, "hash": table.hash}
        for database in opened.details.databases
        for table in database.tables
    ]
    tables += [{"table": table.name, "rows": table.rows} for table in opened.details.sqlite_tables]
    return tables


async def _compare(server: Server, opened: OpenedManifest, tracker: ProgressTracker) -> dict[str, list[str]]:
    if opened.body.kind == "physical":
        raise Refused(
            f"{opened.body.name} is a physical backup and cannot be compared with a server's rows. "
            "Restore it to check them.",
            reason=Reason.BAD_SPEC,
        )
    tracker.step("Comparing", tables_total=opened.details.tables)
    differences: dict[str, list[str]] = {}
    names = [database.name for database in opened.details.databases]
    renamed = renamed_by_url(server.database, names) if len(names) == 1 else {}  # as `restore --to` does
    for database in opened.details.databases:
        session: Session = await server.connect(renamed.get(database.name, database.name), name="matriarch verify")
        try:
            with translate_errors():
                async with session.transaction(isolation="repeatable_read", readonly=True):
                    differences[database.name] = [
                        str(d) for d in await restore.compare_database(session, database, tracker)
                    ]
        finally:
            await session.close(timeout=5)
    return differences
