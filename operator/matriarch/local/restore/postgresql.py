"""Restore databases into a running PostgreSQL server.

A physical backup is recovered in a temporary server. Its selected databases then take the path of a logical backup.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, replace
from functools import partial

from matriarch.backup.postgresql.continuous.export import list_databases, scratch_export
from matriarch.backup.postgresql.dump.database import translate_errors
from matriarch.backup.postgresql.load import extension_versions
from matriarch.backup.postgresql.load.loader import read_extension_versions
from matriarch.backup.postgresql.load.naming import default_name, renamed_by_url
from matriarch.backup.postgresql.load.target import DatabaseOccupied
from matriarch.backup.postgresql.logical.postgres_database import POSTGRES
from matriarch.backup.postgresql.owner.into_postgres import is_operator_server
from matriarch.backup.postgresql.recovery.replay import recovered
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import NextStep, Refused
from matriarch.common.reasons import Reason
from matriarch.common.stalls import time_limit
from matriarch.jobs.result import RestoreResult
from matriarch.jobs.spec import RestoreTask
from matriarch.local.ownership.folder import check_latest
from matriarch.local.restore import recovery as recoveries
from matriarch.local.restore.archives import expected_databases
from matriarch.local.restore.recovery import Recovery
from matriarch.local.restore.request import Request
from matriarch.local.server_facts import server_facts
from matriarch.local.sources import Sources
from matriarch.local.transfer import Transfer, selected_databases
from matriarch.repository.emptied import read_emptying_at
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_reader import require_engine
from matriarch.repository.names import timestamp
from matriarch.repository.ownership import holds_sqlite
from matriarch.sql.server import NoDatabase, Server, choose_server

_RESTORE_BESIDE = NextStep(
    command="To restore beside it, end the URL with a new name, and choose the backup's database with --database."
)


@dataclass(frozen=True, slots=True)
class Choice:
    opened: OpenedManifest
    """The logical backup, or the physical one that `recovery` starts from."""
    recovery: Recovery | None = None

    @property
    def description(self) -> str:
        return self.recovery.description if self.recovery else self.opened.body.name

    @property
    def state_time(self) -> str | None:
        return timestamp(self.recovery.until) if self.recovery and self.recovery.until else None


async def choose(sources: Sources, request: Request) -> Choice:
    """Raises MatriarchError. It changes nothing, but may first archive the server's newest commits."""
    databases = expected_databases(sources, request.task.databases)
    if (recovery := await recoveries.plan(sources, request, databases)) is not None:
        sources.warn(*filter(None, [recovery.plan.choice]))
        return Choice(recovery.plan.opened, recovery)
    opened = await _find_logical(sources, request)
    if request.is_in_place and request.is_latest:
        sources.warn(*await check_latest(sources.spec, sources.open_folder, request.url, sources.among))
    await in_thread(lambda: sources.check_before_restore(opened.manifest))
    return Choice(opened)


async def apply(sources: Sources, request: Request, choice: Choice) -> RestoreResult:
    """Warnings go to the tracker. For a project, pass the result to `require_application_restored`."""
    server = Server.from_url(request.url)
    if choice.recovery is None:
        task = _build_task(server, choice.opened, request)
        sources.tracker.table_rows = _table_rows(choice.opened, task)
        return await load(server, sources.transfer(sources.open_cluster()), task, is_project=request.is_project)
    done = await _recover_and_load(server, sources, request, choice.recovery)
    body = choice.opened.body
    return replace(done, backup_id=body.id, backup_name=body.name, state_time=choice.state_time)


async def _find_logical(sources: Sources, request: Request) -> OpenedManifest:
    server = Server.from_url(request.url)
    find = partial(sources.find_backup, "logical", allow_unencrypted=request.task.allow_unencrypted)
    if await in_thread(lambda: holds_sqlite(sources.open())):  # no server is needed to refuse this
        require_engine(await in_thread(find), sqlite=False)
    missing = None
    try:
        await choose_server([server], "any")
    except NoDatabase as error:  # The application's URL names the very database that the restore will create.
        missing = error
    opened = await in_thread(find)
    if missing is not None and not (
        (request.task.databases or opened.details.databases) and selected_databases(server)
    ):
        raise missing
    return opened


def _build_task(server: Server, opened: OpenedManifest, request: Request) -> RestoreTask:
    """Choose the databases, and their names on the target."""
    saved = [database.name for database in opened.details.databases]
    databases = request.task.databases
    if request.is_in_place and not databases and (server.database in saved or not saved):
        databases = selected_databases(server)
    renamed = renamed_by_url(server.database, list(dict.fromkeys(databases)) or saved)
    return replace(request.task, backup=opened.body.name, databases=databases or tuple(renamed), renamed=renamed)


def _table_rows(opened: OpenedManifest, task: RestoreTask) -> dict[str, int]:
    """Return the counts that the load must confirm, if it is of one database. The schema `public` is left out."""
    databases = [each for each in opened.details.databases if each.name in task.databases or not task.databases]
    if len(databases) != 1:
        return {}
    return {f"{table.schema}.{table.name}".removeprefix("public."): table.rows for table in databases[0].tables}


async def target_names(request: Request, opened: OpenedManifest) -> dict[str, str]:
    """Return the databases of a logical backup that would be restored, each with the name that it would get."""
    server = Server.from_url(request.url)
    task = _build_task(server, opened, request)
    saved = [database.name for database in opened.details.databases]
    if unknown := sorted(set(task.databases).difference(saved)):
        raise Refused(f"{opened.body.name} has no database {unknown[0]}.", reason="Usage")
    renamed = dict(task.renamed or {})
    selected = task.databases or saved
    may_be_renamed = POSTGRES in selected and POSTGRES not in renamed and (await server_facts(request.url)).superuser
    if may_be_renamed and (not request.is_project or await is_operator_server(server)):
        renamed[POSTGRES] = default_name(POSTGRES, saved)
    return {name: renamed.get(name, name) for name in selected}


async def extension_changes(sources: Sources, request: Request, opened: OpenedManifest) -> list[str]:
    """Return the warnings that a restore of this logical backup would give about the versions of extensions."""
    names = await target_names(request, opened)
    databases = [d for d in opened.details.databases if d.name in names and set(d.extensions) - {"plpgsql"}]
    if not databases:
        return []
    store = await in_thread(sources.open_cluster)
    saved = await in_thread(lambda: read_extension_versions(store, opened, [d.name for d in databases]))
    server = Server.from_url(request.url)
    is_superuser = (await server_facts(request.url)).superuser
    left_out = request.task.left_out.extensions if request.task.left_out else ()
    warnings = []
    for database in databases:
        name = names[database.name]
        keeps_database = not is_superuser or name == POSTGRES
        versions = await _target_versions(server, name, saved[database.name], keeps_database=keeps_database)
        restored = set(database.extensions).difference(left_out)
        warnings += extension_versions.change_warnings(database.name, restored, saved[database.name], versions)
    return warnings


async def _target_versions(server: Server, name: str, saved: dict[str, str], *, keeps_database: bool) -> dict[str, str]:
    """A restore that works inside an existing database also keeps the extensions that are installed there."""
    existing = [name] if keeps_database else []
    with translate_errors():
        for database in (*existing, server.database, POSTGRES):  # The first two may not exist yet.
            with contextlib.suppress(NoDatabase):
                async with server.session(database or POSTGRES, name="matriarch restore") as session:
                    versions = await extension_versions.choose_versions(session, saved)
                    if database in existing:
                        versions |= await extension_versions.installed_versions(session)
                    return versions
    return {}


async def load(server: Server, transfer: Transfer, task: RestoreTask, *, is_project: bool) -> RestoreResult:
    try:
        return await transfer.restore_server(server, task, into_postgres=is_project, holds_jobs=not is_project)
    except DatabaseOccupied as error:
        # Do not suggest replacing a database that the URL does not name. On a shared server, it may be production.
        if error.database != server.database:
            error.next_step = _RESTORE_BESIDE
        raise


async def _recover_and_load(server: Server, sources: Sources, request: Request, recovery: Recovery) -> RestoreResult:
    source = recovery.source
    try:
        async with time_limit(request.timeout, sources.tracker, sources.stop), scratch_export(source) as export:
            async with recovered(source, recovery.plan) as temporary:
                await temporary.preload_installed()
                databases = _select(await list_databases(temporary), server, sources, request, recovery)
                opened = await export.dump(temporary, databases, source)
            if recovery.plan.target.kind == "latest" and not request.replays:
                await in_thread(lambda: _refuse_if_emptied(opened, sources, recovery))
            task = _build_task(server, opened, request)
            sources.tracker.table_rows = _table_rows(opened, task)
            transfer = Transfer(export.store, (export.key,), sources.tracker, sources.stop)
            return await load(server, transfer, task, is_project=request.is_project)
    except TimeoutError as error:
        raise Refused(f"{error}, so the restore did not finish. Raise --timeout.", reason=Reason.TIMED_OUT) from None


def _select(recovered: list[str], server: Server, sources: Sources, request: Request, recovery: Recovery) -> list[str]:
    """Choose the databases to dump: those that were named, the URL's, the project's, or all."""
    in_url = [name for name in selected_databases(server) if name in recovered]
    selected = list(
        dict.fromkeys(request.task.databases or in_url or expected_databases(sources, request.task.databases))
    )
    for name in selected:
        if name not in (*recovered, "postgres"):
            raise Refused(
                f"There is no database {name} in {recovery.description}. {recovery.alternatives}",
                reason=Reason.BACKUP_NOT_FOUND,
            )
    return selected or recovered


def _refuse_if_emptied(opened: OpenedManifest, sources: Sources, recovery: Recovery) -> None:
    """The archive also records how a database was lost and recreated."""
    count = opened.manifest.row_count
    assert count is not None
    end = replace(count, backup=recovery.description)
    if emptying := read_emptying_at(end, sources.history, sources.among, sources.keys):
        raise Refused(
            f"{emptying.message} {recovery.alternatives} To restore the empty database, add --wal-archive.",
            reason=Reason.BACKUP_AMBIGUOUS,
        )
