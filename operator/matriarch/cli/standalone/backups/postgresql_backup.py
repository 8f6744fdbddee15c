"""Back up a PostgreSQL server without Kubernetes."""

from __future__ import annotations

from matriarch.backup.postgresql.logical.native import NATIVE
from matriarch.cli.backup_options import BackupOptions
from matriarch.cli.standalone.context import StoreAccess, describe
from matriarch.cli.terminal import Exit, show, show_json
from matriarch.common.console import note, warn
from matriarch.common.plural import counted
from matriarch.common.progress import size
from matriarch.jobs.spec import BackupTask
from matriarch.local.transfer import selected_databases
from matriarch.repository.manifest import Manifest
from matriarch.repository.stores.base import Store
from matriarch.sql.server import Server


def backup(url: str, access: StoreAccess, options: BackupOptions) -> Manifest:
    server = Server.from_url(url)
    _ = access.keys  # Refuse a bad key before the directory is created.
    store = access.open_for_backup(url, same_database=options.same_database)
    if options.method == "logical":
        return _logical(server, store, access, options)
    return _physical(server, store, access, options)


def _logical(server: Server, store: Store, access: StoreAccess, options: BackupOptions) -> Manifest:
    if options.form == "directory" and NATIVE is None:
        warn(
            "This installation lacks the C library of the image, so large tables are not read in parallel. "
            "The backup is complete all the same. See docs/cluster/install.md."
        )
    task = BackupTask(
        databases=tuple(options.database or selected_databases(server)),
        form="directory" if options.form == "directory" else "plain",
        jobs=options.jobs,
        compression=options.compress,
        encryption=not options.unencrypted,
    )
    opened, warnings = access.run(access.transfer(store).back_up_server(server, task))
    body = opened.body
    warn(*warnings)
    if options.as_json:
        omitted = {d.name: d.omitted_schemas for d in opened.details.databases if d.omitted_schemas}
        show_json(describe(opened.manifest) | ({"omitted_schemas": omitted} if omitted else {}))
        return opened.manifest
    show(body.file)
    note(
        f"{counted(body.tables, 'table')}, {counted(body.rows, 'row')}, {size(body.size)} of SQL stored as "
        f"{size(body.stored_size)} in {store.address}"
    )
    return opened.manifest


def _physical(server: Server, store: Store, access: StoreAccess, options: BackupOptions) -> Manifest:
    from matriarch.backup.postgresql.basebackup import backup as engine
    from matriarch.backup.postgresql.basebackup.request import PhysicalBackupRequest

    request = PhysicalBackupRequest(
        key=access.keys[0] if access.keys and not options.unencrypted else None,
        store=store,
        server=server,
        pgdata=options.pgdata,
        encryption=not options.unencrypted,
        workers=options.jobs,
        level=options.level,
        max_increments=options.max_increments if options.incremental else None,
        tracker=access.tracker,
        stop=access.stop,
    )
    opened = access.run(engine.backup(request))
    body = opened.body
    assert body.physical is not None
    warn(*body.warnings)
    lineage = body.physical.lineage
    if options.as_json:
        show_json(describe(opened.manifest))
    else:
        show(body.file)
        if lineage is not None and lineage.parent is not None:
            note(
                f"incremental backup {lineage.increments} since the full backup {lineage.full}; total data size "
                f"{size(lineage.whole_size)}"
            )
        elif lineage is not None:
            note(f"full: {lineage.because}")
        note(
            f"{body.physical.files} files, {size(body.size)} stored as {size(body.stored_size)}, WAL "
            f"{body.physical.start_lsn} to {body.physical.stop_lsn} on timeline {body.physical.timeline}, "
            f"pages: {body.physical.pages}"
        )
    if body.suspect:
        raise SystemExit(Exit.DEGRADED)
    return opened.manifest
