"""Restore a logical backup from a store into a server, without Kubernetes."""

from __future__ import annotations

import asyncio

from matriarch.backup.postgresql import subscriptions
from matriarch.backup.postgresql.load.naming import renamed_by_url
from matriarch.cli import terminal
from matriarch.cli.backup_options import RestoreOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.standalone.transfer import selected_databases
from matriarch.cli.terminal import note, show, show_json, usage, warn
from matriarch.common.jsonclass import encode
from matriarch.jobs.result import RestoreResult
from matriarch.jobs.spec import RestoreTask
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_reader import find_trusted, require_engine
from matriarch.repository.names import new_id
from matriarch.repository.ownership import holds_sqlite
from matriarch.repository.stores.base import Store
from matriarch.sql.server import NoDatabase, Server, choose_server


def restore(url: str, options: RestoreOptions) -> None:
    server, databases = Server.from_url(url), tuple(options.database or ())
    if options.in_place:
        databases = databases or selected_databases(server)
        if server.database not in (None, "postgres", *databases):
            usage(
                f"The URL names the database {server.database}, but --database does not. To replace the selected "
                "databases, end the URL with /postgres. To restore one under a new name, omit --in-place."
            )
        what = f"database {', '.join(databases)}" if databases else "all databases in the backup"
        terminal.confirm(f"Replace {what} at {server.address}?", yes=options.yes)
    access = StoreAccess(options, options.max_rate)
    keys, top = access.keys, access.open()

    async def find(store: Store) -> OpenedManifest:
        return await asyncio.to_thread(find_trusted, store, options.backup_id, keys, options.allow_unencrypted)

    async def work() -> RestoreResult:
        if await asyncio.to_thread(holds_sqlite, top):  # no server is needed to refuse this
            require_engine(await find(top), sqlite=False)
        missing = None
        try:
            await choose_server([server], "any")  # test the connection before spending minutes on the store
        except NoDatabase as error:  # The application's URL names the very database that the restore will create.
            missing = error
        store = await asyncio.to_thread(access.open_cluster)
        renamed = {}
        if missing is not None or selected_databases(server):
            opened = await find(store)
            selected = list(dict.fromkeys(databases)) or [database.name for database in opened.details.databases]
            if missing is not None and not (selected and selected_databases(server)):
                raise missing
            renamed = renamed_by_url(server.database, selected)
        task = RestoreTask(
            backup=options.backup_id,
            mode="in-place" if options.in_place else "new",
            restore_id=f"cli-{new_id()}",
            databases=databases,
            renamed=renamed,
            keep_old=not options.drop_old,
            allow_unencrypted=options.allow_unencrypted,
            trust_source=options.trust_source,
            amcheck=options.amcheck,
            jobs=options.jobs,
        )
        return await access.transfer(store).restore_server(server, task)

    done = access.run(work())
    warnings = access.tracker.warnings
    warn(*warnings)
    if options.as_json:
        show_json({"superusers": [], "roles_without_password": [], **encode(done), "warnings": warnings})
        return
    show(
        f"{done.backup_name} is restored: {terminal.printable(', '.join(done.databases)) or 'only roles'}; "
        f"{done.tables} tables with {done.rows} rows match the backup."
    )
    if done.schemas:
        show(f"Restored schemas: {terminal.printable(', '.join(done.schemas))}.")
    for name in done.kept_schemas:
        note(f"the replaced rows are kept in the schema {terminal.printable(name)}; drop it when you no longer need it")
    for name in done.kept:
        note(f"the replaced database is kept as {terminal.printable(name)}; drop it when you no longer need it")
    warn(*subscriptions.warnings(done.subscriptions, own=done.own, left=done.left))
