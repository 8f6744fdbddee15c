"""Restore a logical backup.

The backup is verified before the target is changed, and the restored data is compared with the manifest before it
replaces anything. The steps are:

    Checking   Check the manifest, key and target. Read, decrypt and verify the whole backup once.
    Loading    Create missing roles. Load each database with psql, under a temporary name.
    Comparing  Compare row counts, hashes and sequences with the manifest, then run pg_amcheck.
    Switching  Rename the databases in one transaction. Drop or keep the replaced ones.

This needs a superuser. For other roles, see owner/restore.py.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from dataclasses import replace

from matriarch.backup.postgresql import databases, interrupted_import, subscriptions
from matriarch.backup.postgresql.amcheck import amcheck
from matriarch.backup.postgresql.dump import directory_objects
from matriarch.backup.postgresql.installed_tools import find_tool, tool_error, tool_version
from matriarch.backup.postgresql.load import (
    created_roles,
    disk_space,
    extension_steps,
    naming,
    target,
    unsaved_objects,
)
from matriarch.backup.postgresql.load.compare import measure
from matriarch.backup.postgresql.load.errors import blaming_locale, difference_error, full_target_error, load_error
from matriarch.backup.postgresql.load.extension_rows import MovedRows
from matriarch.backup.postgresql.load.left_out import exclude
from matriarch.backup.postgresql.load.loader import check_object, load
from matriarch.backup.postgresql.load.parallel import check_tool
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.target import TargetDatabase
from matriarch.backup.postgresql.logical import fingerprint
from matriarch.backup.postgresql.logical.fingerprint import Difference
from matriarch.backup.postgresql.logical.postgres_database import POSTGRES
from matriarch.backup.postgresql.logical.properties import last_options
from matriarch.backup.postgresql.owner.into_postgres import is_operator_server, restore_into_postgres
from matriarch.backup.postgresql.owner.restore import restore_as_owner
from matriarch.backup.postgresql.owner.schemas import read_schemas
from matriarch.common.cancellation import StopFlag
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth
from matriarch.jobs.result import RestoreResult
from matriarch.jobs.spec import RestoreTask
from matriarch.repository import failed_checks
from matriarch.repository.inventory import check_before_restore
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Database, Table
from matriarch.repository.manifest_reader import find_trusted, require_engine
from matriarch.sql.server import (
    Server,
    ServerFacts,
    Session,
    choose_server,
    read_server_facts,
    restore_parameters,
)
from matriarch.sql.sessions import DRIVER_ERRORS

# The first minor release of each major version whose psql supports \restrict.
_FIRST_MINOR_WITH_RESTRICT = {13: 22, 14: 19, 15: 14, 16: 10, 17: 6}

RETRY_CLEANUP_TIMEOUT = 30.0  # Seconds for cleanup after a retryable error. The next attempt does the rest.
FINAL_CLEANUP_TIMEOUT = 600.0  # Seconds for cleanup after a final error. Each DROP DATABASE waits for a checkpoint.
_TARGET_ERRORS = (*DRIVER_ERRORS, MatriarchError)


async def restore(request: RestoreRequest) -> RestoreResult:
    """Restore the backup, or return the result of an earlier successful attempt with the same restore_id.

    Raises errors.MatriarchError, leaving the target as it was.
    """
    task = request.task
    request.tracker.step("Checking")
    opened = await asyncio.to_thread(find_trusted, request.store, task.backup, request.keys, task.allow_unencrypted)
    require_engine(opened, sqlite=False)
    if task.manifest_sha256 is not None and opened.manifest.sha256 != task.manifest_sha256:
        raise Corrupt(
            f"The manifest of {opened.body.name} has changed since the backup was made; the store was altered "
            "or rolled back.",
            reason=Reason.MANIFEST_CORRUPT,
        )
    await asyncio.to_thread(check_before_restore, request.store, opened.manifest, is_latest=task.backup == "latest")
    recording = failed_checks.recording_failure(request.store, opened.manifest, Depth.RESTORE)
    async with recording if request.is_managed else contextlib.nullcontext():
        with blaming_locale(request.tracker, opened.details.databases):
            result = await _restore(request, opened)
    if not result.schemas and not task.left_out and len(result.databases) == len(opened.details.databases):
        await asyncio.to_thread(failed_checks.record_success, request.store, opened.manifest, Depth.RESTORE)
    return result


async def _restore(request: RestoreRequest, opened: OpenedManifest) -> RestoreResult:
    task = request.task
    selected = _select_databases(opened, task)
    await asyncio.to_thread(_check_tools, selected, task, opened.body.origin.major)
    if opened.body.directory is not None:
        await asyncio.to_thread(check_tool, opened)
    request.tracker.warnings += [
        f"The backup of {d.name} is partial. It omits the schemas {', '.join(d.omitted_schemas)}."
        for d in selected
        if d.omitted_schemas
    ]
    request.tracker.warnings += interrupted_import.warnings(interrupted_import.in_backup(selected))
    if task.left_out:
        selected = exclude(selected, task.left_out, request.tracker.warnings.append)
    server, facts = await _target_server(request.servers)
    await _check_target(facts, opened)
    if not facts.superuser:
        return await restore_as_owner(request, server, facts, opened, selected)
    if request.into_postgres and any(d.name == POSTGRES for d in selected):
        try:
            if not await is_operator_server(server):
                return await _restore_with_postgres(request, server, facts, opened, selected)
        except DRIVER_ERRORS as error:
            raise _explain(error) from error
    return await _restore_databases(request, server, facts, opened, selected)


async def _restore_with_postgres(
    request: RestoreRequest, server: Server, facts: ServerFacts, opened: OpenedManifest, selected: list[Database]
) -> RestoreResult:
    """Restore `postgres` in place, and then the other databases. No transaction can span both steps."""
    postgres = next(d for d in selected if d.name == POSTGRES)
    others = [d for d in selected if d.name != POSTGRES]
    postgres_result = await restore_into_postgres(request, server, facts, opened, postgres)
    if not others:
        return postgres_result
    try:
        others_result = await _restore_databases(request, server, facts, opened, others)
    except MatriarchError as error:
        hint = (
            f" Its replaced rows are in {', '.join(postgres_result.kept_schemas)}."
            if postgres_result.kept_schemas
            else ""
        )
        error.args = (f"Only the database postgres was restored.{hint} For the others: {error.cause}",)
        raise
    return replace(
        others_result,
        databases=postgres_result.databases + others_result.databases,
        tables=postgres_result.tables + others_result.tables,
        rows=postgres_result.rows + others_result.rows,
        sequences=postgres_result.sequences + others_result.sequences,
        superusers=postgres_result.superusers + others_result.superusers,
        roles_without_password=postgres_result.roles_without_password + others_result.roles_without_password,
        schemas=postgres_result.schemas,
        kept_schemas=postgres_result.kept_schemas,
    )


async def _restore_databases(
    request: RestoreRequest, server: Server, facts: ServerFacts, opened: OpenedManifest, selected: list[Database]
) -> RestoreResult:
    task = request.task
    if task.amcheck:
        find_tool("pg_amcheck", facts.major)
    session = await server.connect("postgres", name="matriarch restore")
    try:
        selected = await _skip_unloadable_postgres(request, session, selected)
        names = naming.target_names(
            [d.name for d in selected], [d.name for d in opened.details.databases], task.renamed or {}
        )
        if POSTGRES in names and POSTGRES not in (task.renamed or {}) and not request.is_temporary:
            request.tracker.warnings.append(
                f"The tables of the database postgres are restored into {names[POSTGRES]}; postgres itself is "
                "unchanged."
            )
        # The restore must be able to drop what it created, even when the volume is full.
        await session.execute("SET default_transaction_read_only = off")
        server = replace(server, parameters=restore_parameters(facts.version_number))
        await target.lock(session)
        if (earlier_result := await target.finished(session, task.restore_id)) is not None:
            destinations = await _plan_targets(session, task, selected, names)
            await _resume_schedulers(request, server, selected, destinations)
            return await _finish_restore(
                request, session, server, destinations, replace(earlier_result, already_done=True)
            )
        if request.gate_closed:
            await databases.refuse_unsaved(session, list(names.values()))
        else:
            await target.reopen_interrupted(session, list(names.values()))
        await extension_steps.check_target(session, selected)
        destinations = await _plan_targets(session, task, selected, names)
        if task.mode == "new":
            await _require_empty(server, destinations)
        else:
            await _refuse_partial(server, selected, destinations)
        moved = await asyncio.to_thread(check_object, request.store, opened, request.tracker, request.stop, selected)
        is_source = opened.body.origin.system_identifier == facts.system_identifier
        return await _fill_and_switch(
            request, server, session, opened, selected, destinations, moved, is_source=is_source
        )
    except DRIVER_ERRORS as error:
        raise _explain(error) from error
    finally:
        with contextlib.suppress(Exception):
            await session.close(timeout=5)


# SQLSTATE classes of transient errors: connection, resources, operator intervention, system, and locks.
_TRANSIENT_CLASSES = ("08", "53", "57", "58", "55")
_DISK_FULL = "53100"


def _explain(error: Exception) -> MatriarchError:
    text = safe_error_text(error)
    state = getattr(error, "sqlstate", None)
    if state == _DISK_FULL:
        return full_target_error("A step of the restore failed")
    if state is None or state[:2] in _TRANSIENT_CLASSES:
        return Unavailable(f"The target failed during the restore: {text}", reason=Reason.TARGET_UNAVAILABLE)
    return load_error("The target rejected a step of the restore", text)


def _select_databases(opened: OpenedManifest, task: RestoreTask) -> list[Database]:
    by_name = {d.name: d for d in opened.details.databases}
    if missing := [name for name in task.databases if name not in by_name]:
        raise Refused(
            f"{opened.body.name} has no database {missing[0]}; its databases are: {', '.join(by_name) or 'none'}. "
            "To restore one under another name, end --to with that name.",
            reason=Reason.BAD_SPEC,
        )
    if task.databases:
        return [by_name[name] for name in dict.fromkeys(task.databases)]
    return list(by_name.values())


async def _skip_unloadable_postgres(
    request: RestoreRequest, session: Session, selected: list[Database]
) -> list[Database]:
    """Leave out `postgres` if it has pg_cron, as is usual, and the target does not. The others can be restored."""
    others = [d for d in selected if d.name != POSTGRES or "pg_cron" not in d.extensions]
    if (
        request.task.databases
        or len(others) in (0, len(selected))
        or "pg_cron" in await extension_steps.preloaded(session)
    ):
        return selected
    request.tracker.warnings.append(
        "The database postgres is not restored, because it has the extension pg_cron. Add that to the target's "
        "shared_preload_libraries, and restore with --database postgres."
    )
    return others


def _check_tools(selected: list[Database], task: RestoreTask, backup_major: int) -> None:
    major, minor = tool_version("psql", backup_major)
    first_major = max(major, min(_FIRST_MINOR_WITH_RESTRICT))  # Older major versions never gained \restrict.
    first_minor = _FIRST_MINOR_WITH_RESTRICT.get(first_major, 0)
    if any(d.restricted for d in selected) and (major, minor) < (first_major, first_minor):
        problem = f"psql {major}.{minor} is too old for this dump; install {first_major}.{first_minor} or later."
        raise tool_error(problem, "psql", max(first_major, backup_major))
    if not task.trust_source and (unrestricted := [d.name for d in selected if not d.restricted]):
        raise Refused(
            f"The dump of {unrestricted[0]} was made by a pg_dump that does not restrict psql meta-commands, so a "
            "superuser of the source could run programs on this machine. If you trust the source, use "
            "--trust-source.",
            reason=Reason.VERSION_UNSUPPORTED,
        )


async def _target_server(servers: list[Server]) -> tuple[Server, ServerFacts]:
    try:
        server = await choose_server(servers, "primary")
        async with server.session(server.database or POSTGRES, name="matriarch restore") as session:
            return server, await read_server_facts(session)
    except DRIVER_ERRORS as error:
        raise _explain(error) from error
    except Unavailable as error:
        raise Unavailable(str(error), reason=Reason.TARGET_UNAVAILABLE) from error


async def _check_target(facts: ServerFacts, opened: OpenedManifest) -> None:
    if facts.role != "primary":
        raise Refused("The target is a replica; restore into the primary.", reason=Reason.TARGET_IS_REPLICA)
    if facts.major < opened.body.origin.major:
        raise Refused(
            f"The target runs PostgreSQL {facts.version}, but the backup is from "
            f"{opened.body.origin.server_version}; restore into the same or a later version.",
            reason=Reason.VERSION_UNSUPPORTED,
        )


async def _plan_targets(
    session: Session, task: RestoreTask, selected: list[Database], names: Mapping[str, str]
) -> list[TargetDatabase]:
    existing = {r[0] for r in await session.fetch("SELECT datname FROM pg_catalog.pg_database")}
    destinations = []
    for index, database in enumerate(selected):
        name = names[database.name]
        temporary, old = target.names_for(task.restore_id, name, index)
        destinations.append(TargetDatabase(name, temporary, old, name in existing, last_options(database.properties)))
    return destinations


async def _require_empty(server: Server, destinations: list[TargetDatabase]) -> None:
    for destination in destinations:
        if (
            destination.replaces
            and (existing_object := await target.find_object_in(server, destination.name)) is not None
        ):
            raise target.not_empty_error(destination.name, existing_object)


async def _refuse_partial(server: Server, selected: list[Database], destinations: list[TargetDatabase]) -> None:
    for database, destination in zip(selected, destinations, strict=True):
        if database.omitted_schemas and destination.replaces and await target.find_object_in(server, destination.name):
            raise Refused(
                f"A superuser's restore replaces all of {destination.name}, but the backup omits the schemas "
                f"{', '.join(database.omitted_schemas)}. Restore as the role that took the backup, which replaces only "
                "its own schemas, or into another database.",
                reason=Reason.TARGET_NOT_EMPTY,
            )


async def _fill_and_switch(
    request: RestoreRequest,
    server: Server,
    session: Session,
    opened: OpenedManifest,
    selected: list[Database],
    destinations: list[TargetDatabase],
    moved: Mapping[str, list[MovedRows]],
    *,
    is_source: bool,
) -> RestoreResult:
    """Load, compare and switch the databases. `is_source` means that the backup was taken from this server."""
    task = request.task
    own = is_source and task.mode == "in-place"
    tracker = request.tracker
    temporary = [p.temporary for p in destinations]
    new_roles: set[str] = set()  # Roles that this attempt created.
    await target.drop_unfinished(session, server, temporary)
    await disk_space.refuse_full(server)
    try:
        by_name = dict(zip([d.name for d in selected], destinations, strict=True))
        async with disk_space.stop_when_full(server, request.stop):
            await load(request, server, session, opened, by_name, selected, new_roles, moved)
        for database, destination in zip(selected, destinations, strict=True):
            await extension_steps.after_load(server, database, destination)
        names = {destination.temporary: destination.name for destination in destinations}
        # A database under a new name is a copy: the original still uses the subscriptions' slots.
        copies = [destination.temporary for name, destination in by_name.items() if name != destination.name]
        disabled = await subscriptions.disable(session, copies, own=False)
        disabled += await subscriptions.disable(session, [t for t in temporary if t not in copies], own=own)
        jobs = directory_objects.jobs(opened, task.jobs)
        tracker.step("Comparing", tables_total=sum(len(d.tables) for d in selected))
        for database, destination in zip(selected, destinations, strict=True):
            await _compare(server, database, destination, tracker, jobs, request.stop)
        if task.amcheck:
            tracker.step("Amcheck")
            for database, destination in zip(selected, destinations, strict=True):
                await _amcheck(server, database, destination, jobs, request.stop)
        for database, destination in zip(selected, destinations, strict=True):
            if request.holds_jobs and not (is_source and destination.name == database.name):
                tracker.warnings += await extension_steps.hold_jobs(server, database, destination)
        request.stop.check()
        tracker.step("Switching")
        result = RestoreResult(
            backup_id=opened.body.id,
            backup_name=opened.body.name,
            databases=tuple(destination.name for destination in destinations),
            tables=sum(len(d.tables) for d in selected),
            rows=sum(t.rows for d in selected for t in d.tables),
            sequences=sum(len(d.sequences) for d in selected),
            amcheck=task.amcheck,
            subscriptions=subscriptions.format_subscriptions(
                [(names[temporary_name], name) for temporary_name, name in disabled]
            ),
            own=own,
        )
        result = await created_roles.add_to_result(session, new_roles, result)
        await target.switch(session, server, destinations, task.restore_id, result, gate_closed=request.gate_closed)
    except BaseException as error:
        final = isinstance(error, (Refused, Corrupt))
        time_limit = FINAL_CLEANUP_TIMEOUT if final else RETRY_CLEANUP_TIMEOUT
        await asyncio.shield(_clean_up(session, server, temporary, new_roles, time_limit, task.restore_id))
        raise
    tracker.step("Finishing")
    await _resume_schedulers(request, server, selected, destinations)
    return await _finish_restore(request, session, server, destinations, result)


async def _resume_schedulers(
    request: RestoreRequest, server: Server, restored: list[Database], destinations: list[TargetDatabase]
) -> None:
    for database, destination in zip(restored, destinations, strict=True):
        try:
            request.tracker.warnings += await extension_steps.resume_schedulers(server, database, destination.name)
        except _TARGET_ERRORS as error:  # The switch has committed, so the restore has succeeded.
            request.tracker.warnings.append(
                f"Scheduled jobs in {destination.name} may not run until PostgreSQL restarts: {safe_error_text(error)}"
            )


async def _finish_restore(
    request: RestoreRequest, session: Session, server: Server, destinations: list[TargetDatabase], result: RestoreResult
) -> RestoreResult:
    old = [destination.old for destination in destinations]
    # A manual restore has no safety backup, and its user has chosen whether to drop the replaced databases.
    unsaved = await unsaved_objects.find(session, server, old) if request.gate_closed else {}
    keep_all = request.task.keep_old and request.task.mode == "in-place"  # Mode `new` replaces only empty databases.
    kept = await target.drop_replaced(session, server, destinations, keep=old if keep_all else unsaved)
    remaining_subscriptions = subscriptions.format_subscriptions(await subscriptions.with_slots(session, kept))
    return replace(result, kept=kept, left=remaining_subscriptions, unsaved=unsaved_objects.format_unsaved(unsaved))


async def _clean_up(
    session: Session, server: Server, temporary: list[str], new_roles: set[str], time_limit: float, restore_id: str
) -> None:
    """Drop the temporary databases and new roles, as far as the target is reachable.

    The next attempt finds any remaining temporary databases by name. Nothing is dropped if the switch did commit: a
    session can be terminated after its commit, while it waits for a synchronous replica.
    """
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(time_limit):
            with contextlib.suppress(*_TARGET_ERRORS):
                if await target.finished(session, restore_id) is not None:
                    return
            for name in temporary:  # Try each one separately, because its space may be just what the server needs.
                with contextlib.suppress(*_TARGET_ERRORS):
                    await target.drop(session, server, [name])
            with contextlib.suppress(*_TARGET_ERRORS):
                await target.drop_roles(session, new_roles)


async def _compare(
    server: Server, database: Database, destination: TargetDatabase, tracker: ProgressTracker, jobs: int, stop: StopFlag
) -> None:
    session = await server.connect(destination.temporary, name="matriarch restore")
    try:
        if warning := await databases.analyze(session, database.name):
            tracker.warnings.append(warning)
        tables_done = tracker.tables_done
        measured = await measure(session, server, destination.temporary, database.tables, jobs, stop, tracker)
        tracker.tables_done = tables_done
        differences = await compare_database(session, database, tracker, measured)
    finally:
        await session.close(timeout=5)
    if differences:
        raise difference_error(database.name, differences)


async def compare_database(
    session: Session,
    database: Database,
    tracker: ProgressTracker,
    measured: Mapping[tuple[str, str], Table] | None = None,
) -> list[Difference]:
    """Compare the session's database with its manifest entry. `measured` holds tables that were already measured."""
    tables_done = tracker.tables_done

    def progress(tables: int) -> None:
        tracker.tables_done = tables_done + tables

    unlogged = set(database.unlogged_skipped)
    kept_schemas = {schema.name for schema in await read_schemas(session) if schema.kept}
    unsaved = {*database.omitted_schemas, *kept_schemas} - {table.schema for table in database.tables}
    differences = await fingerprint.compare(
        session,
        tables=database.tables,
        sequences=database.sequences,
        large_objects=database.large_objects,
        measured_before=measured,
        ignored=lambda schema, _: schema in unsaved,
        progress=progress,
    )
    # Tables whose rows were not dumped are restored empty.
    return [d for d in differences if d.extra_table not in unlogged]


async def _amcheck(server: Server, database: Database, destination: TargetDatabase, jobs: int, stop: StopFlag) -> None:
    """Run pg_amcheck on the restored database. If the amcheck extension is missing, install it only for the check."""
    session = await server.connect(destination.temporary, name="matriarch restore")
    try:
        was_installed = await session.fetchval("SELECT true FROM pg_catalog.pg_extension WHERE extname = 'amcheck'")
        await session.execute("CREATE EXTENSION IF NOT EXISTS amcheck WITH SCHEMA pg_catalog")
        options = [f"--jobs={max(jobs, 2)}", "--database", destination.temporary]
        await amcheck(options, server.environment(name="matriarch restore"), database.name, stop, is_loaded=True)
        if not was_installed:
            await session.execute("DROP EXTENSION amcheck")
    finally:
        await session.close(timeout=5)
