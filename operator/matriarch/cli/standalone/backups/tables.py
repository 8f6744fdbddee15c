"""`matriarch restore --table` without Kubernetes."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from dataclasses import replace
from datetime import datetime
from pathlib import Path

import msgspec

from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.backup.postgresql.tables.restore import restore_tables
from matriarch.backup.sqlite import tables as sqlite_tables
from matriarch.cli.backup_options import RestoreOptions
from matriarch.cli.standalone.backups.archive_restore import locate_target
from matriarch.cli.standalone.backups.sqlite_states import state_at
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import show_result
from matriarch.common.cancellation import in_thread
from matriarch.common.console import printable, warn
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.common.stalls import time_limit
from matriarch.jobs.live_spec import TablesResult
from matriarch.jobs.spec import RecoveryTarget, TablesTask
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest_reader import find_trusted
from matriarch.repository.names import new_id
from matriarch.repository.stores.base import Store
from matriarch.sql.server import Server


def _only_database(store: Store, keys: tuple[Kek, ...], task: TablesTask) -> str | None:
    with contextlib.suppress(MatriarchError):  # The restore reports it, or chooses another backup.
        databases = find_trusted(store, task.backup, keys, task.allow_unencrypted, None).details.databases
        return databases[0].name if len(databases) == 1 else None
    return None


def restore(to: str, names: list[str], into_schema: str, options: RestoreOptions) -> None:
    target = options.recovery_target() if options.wal_archive else None
    access = StoreAccess.for_reading(options, options.backup_id, options.max_rate, databases=options.database, url=to)
    database = options.only_database
    keys = access.keys
    stop = access.stop
    tracker = access.tracker
    scratch = (options.folder or Path(tempfile.gettempdir())).absolute()
    backup = options.backup_id
    state = None
    if target is not None and is_sqlite_url(to):
        time = datetime.fromisoformat(target.value)
        opened, state = access.call(lambda: state_at(access, time, allow_unencrypted=options.allow_unencrypted))
        backup = opened.body.name
    elif backup == "latest" and target is None:  # A recovery target chooses its own base backup.
        opened = access.call(lambda: access.find_backup(None, allow_unencrypted=options.allow_unencrypted))
        access.call(lambda: access.check_before_restore(opened.manifest, is_whole_database=False))
        backup = opened.body.name
    task = TablesTask(
        backup=backup,
        names=tuple(names),
        into_schema=into_schema,
        restore_id=f"cli-{new_id()}",
        folder=str(scratch),
        moment=msgspec.convert({"kind": target.kind, "value": target.value} if target else {}, RecoveryTarget),
        allow_unencrypted=options.allow_unencrypted,
        trust_source=options.trust_source,
    )

    async def work() -> TablesResult:
        store = await asyncio.to_thread(access.open_cluster)
        if is_sqlite_url(to):
            path = sqlite_path(to)
            store = state.store if state else store
            return await in_thread(lambda: sqlite_tables.restore_tables(store, keys, path, task, tracker, stop, state))
        live = Server.from_url(to)
        # As in a whole restore, --database selects from the backup, and the URL may name another destination.
        into = (live.database if live.database != "postgres" else None) or database or "postgres"
        source = RecoverySource(
            store=access.cluster_spec,
            keys=keys,
            folder=scratch,
            allow_unencrypted=options.allow_unencrypted,
            max_rate=access.rate,
            tracker=tracker,
            stop=stop,
        )
        planned = task
        if target is not None and backup == "latest" and (found := await locate_target(to, access, options, target)):
            source, written = found
            planned = replace(task, written=written)
        try:
            async with time_limit(options.timeout, tracker, stop):
                saved = database or into
                if database is None and into != "postgres":
                    saved = await in_thread(lambda: _only_database(store, keys, task) or into)
                return await restore_tables(live, into, source, replace(planned, database=saved))
        except TimeoutError as error:
            message = f"{error}, so the restore did not finish. Raise --timeout."
            raise Refused(message, reason=Reason.TIMED_OUT) from None

    done = access.run(work(), interrupted="either all of the tables were restored, or none")
    warn(*tracker.warnings)
    show_result(
        {**msgspec.to_builtins(done), "warnings": tracker.warnings}, printable(done.summary), as_json=options.as_json
    )
