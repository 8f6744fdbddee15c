"""`matriarch restore --table` without Kubernetes."""

from __future__ import annotations

import asyncio
import tempfile
from dataclasses import replace
from pathlib import Path

from matriarch.backup.postgresql.drill.recovered import RecoverySource
from matriarch.backup.postgresql.tables.restore import restore_tables
from matriarch.backup.sqlite import tables as sqlite_tables
from matriarch.cli import terminal
from matriarch.cli.standalone.context import cluster_store, format_progress, read_keys, start_tracking
from matriarch.common.cancellation import in_thread
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import Refused
from matriarch.common.jsonclass import decode, encode
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import Target
from matriarch.jobs.live_spec import TablesResult
from matriarch.jobs.spec import RecoveryTarget, TablesTask
from matriarch.repository.names import new_id
from matriarch.repository.stores.factory import open_store
from matriarch.sql.server import Server


def restore(
    store: str, backup_id: str, to: str, *, endpoint: str | None, key_files: list[Path], names: list[str],
    into_schema: str, database: str | None, target: Target | None, folder: Path | None, allow_unencrypted: bool,
    trust_source: bool, max_rate: int | None, timeout: float, as_json: bool,
) -> None:  # fmt: skip
    stop, tracker = start_tracking(max_rate)
    scratch = (folder or Path(tempfile.gettempdir())).absolute()
    task = TablesTask(
        backup=backup_id,
        names=tuple(names),
        into_schema=into_schema,
        restore_id=f"cli-{new_id()}",
        folder=str(scratch),
        moment=decode(RecoveryTarget, {"kind": target.kind, "value": target.value} if target else {}),
        allow_unencrypted=allow_unencrypted,
        trust_source=trust_source,
    )

    async def work() -> TablesResult:
        keys, spec = read_keys(key_files), await asyncio.to_thread(cluster_store, store, endpoint, stop)
        if is_sqlite_url(to):
            where, path = open_store(spec, stop), sqlite_path(to)
            return await in_thread(lambda: sqlite_tables.restore_tables(where, keys, path, task, tracker, stop))
        live = Server.from_url(to)
        # As in a whole restore, --database selects from the backup, and the URL may name another destination.
        into = (live.database if live.database != "postgres" else None) or database or "postgres"
        source = RecoverySource(
            store=spec,
            keys=keys,
            folder=scratch,
            allow_unencrypted=allow_unencrypted,
            max_rate=max_rate,
            tracker=tracker,
            stop=stop,
        )
        asyncio.get_running_loop().call_later(timeout, stop.set)  # threads notice only the flag
        try:
            async with asyncio.timeout(timeout):
                return await restore_tables(live, into, source, replace(task, database=database or into))
        except TimeoutError:
            message = f"The restore did not finish within {timeout:g} s. Raise --timeout."
            raise Refused(message, reason=Reason.TIMED_OUT) from None

    interrupted = "either all of the tables were restored, or none"
    done = terminal.run(work(), line=lambda: format_progress(tracker), stop=stop.set, interrupted=interrupted)
    for warning in tracker.warnings:
        terminal.note(terminal.printable(f"warning: {warning}"))
    if as_json:
        terminal.show_json({**encode(done), "warnings": tracker.warnings})
    else:
        terminal.show(terminal.printable(done.summary))
