"""Restore a logical backup from a store into a server, without Kubernetes."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

from matriarch.backup.postgresql import subscriptions
from matriarch.backup.postgresql.load import created_roles, restore
from matriarch.backup.postgresql.load.naming import renamed_by_url
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.cli import terminal
from matriarch.cli.standalone.context import cluster_store, format_progress, parse_store, read_keys, start_tracking
from matriarch.cli.terminal import note, show, show_json
from matriarch.common.jsonclass import encode
from matriarch.jobs.spec import RestoreTask
from matriarch.repository.manifest_reader import find_trusted, require_engine
from matriarch.repository.names import new_id
from matriarch.repository.ownership import holds_sqlite
from matriarch.repository.stores.factory import open_store
from matriarch.sql.server import NoDatabase, Server, choose_server


def restore_to(
    store: str, backup_id: str, to: str, *, endpoint: str | None, key_files: list[Path], in_place: bool, drop_old: bool,
    databases: list[str], allow_unencrypted: bool, trust_source: bool, amcheck: bool, jobs: int, max_rate: int | None,
    as_json: bool,
) -> None:  # fmt: skip
    stop, tracker = start_tracking(max_rate)

    async def work() -> Any:
        keys = read_keys(key_files)
        server = Server.from_url(to)
        top = open_store(parse_store(store, endpoint), stop)
        if await asyncio.to_thread(holds_sqlite, top):  # no server is needed to refuse this
            require_engine(await asyncio.to_thread(find_trusted, top, backup_id, keys, allow_unencrypted), sqlite=False)
        missing = None
        try:
            await choose_server([server], "any")  # test the connection before spending minutes on the store
        except NoDatabase as error:  # The application's URL names the very database that the restore will create.
            missing = error
        where = await asyncio.to_thread(cluster_store, store, endpoint, stop)
        renamed = {}
        if missing is not None or server.database not in (None, "postgres"):
            opened = await asyncio.to_thread(find_trusted, open_store(where, stop), backup_id, keys, allow_unencrypted)
            selected = list(dict.fromkeys(databases)) or [database.name for database in opened.details.databases]
            if missing is not None and (not selected or server.database in (None, "postgres")):
                raise missing
            renamed = renamed_by_url(server.database, selected)
        maintenance = replace(server, settings={**server.settings, "dbname": "postgres"})
        request = RestoreRequest(
            store=open_store(where, stop),
            servers=[maintenance, server],  # Providers may close `postgres`.
            keys=keys,
            task=RestoreTask(
                backup=backup_id,
                mode="in-place" if in_place else "new",
                restore_id=f"cli-{new_id()}",
                databases=tuple(databases),
                renamed=renamed,
                keep_old=not drop_old,
                allow_unencrypted=allow_unencrypted,
                trust_source=trust_source,
                amcheck=amcheck,
                jobs=jobs,
            ),
            tracker=tracker,
            stop=stop,
        )
        return await restore.restore(request)

    done = terminal.run(work(), line=lambda: format_progress(tracker), stop=stop.set)
    warnings = [*tracker.warnings, *created_roles.warnings(done)]
    for warning in warnings:
        note(f"warning: {terminal.printable(warning)}")
    if as_json:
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
    for warning in subscriptions.warnings(done.subscriptions, own=done.own, left=done.left):
        note(f"warning: {terminal.printable(warning)}")
