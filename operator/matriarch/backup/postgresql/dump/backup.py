"""Run a logical backup, from checking the store to writing the manifest.

The order of the steps matters. The store and key are checked before the database is read, and the owner of the prefix
before anything is written. The data object is written before the manifest, and the manifest is read back before success
is reported. A backup that is killed before it writes the manifest does not count: the next attempt starts over, and the
sweep finds the leftover objects through the backup's marker.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Literal

from matriarch.backup.postgresql.databases import (
    DatabaseInfo,
    application_databases,
    omission_warnings,
    privilege_warnings,
    refuse_closed,
    refuse_forbidden,
)
from matriarch.backup.postgresql.dump import directory_objects
from matriarch.backup.postgresql.dump.database import dump_database, translate_errors
from matriarch.backup.postgresql.installed_tools import require_tool
from matriarch.backup.postgresql.logical.fingerprint import find_tables
from matriarch.backup.postgresql.logical.roles import RolesText, dump_roles
from matriarch.backup.postgresql.origin import origin_of
from matriarch.backup.postgresql.owner.backup import require_readable
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask
from matriarch.postgres.server_spec import Prefer
from matriarch.repository import catalog, manifest_reader, names, ownership
from matriarch.repository.completion import Marker, complete, discard
from matriarch.repository.crypto.format import SUITE
from matriarch.repository.crypto.keys import Dek, Kek
from matriarch.repository.manifest import FORMAT, Manifest, OpenedManifest, object_context
from matriarch.repository.manifest_body import Body, Details, Encryption
from matriarch.repository.manifest_reader import wrap_for_store
from matriarch.repository.names import BackupName
from matriarch.repository.pipeline import Packer, is_whole
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import PART_OF_MANY, ObjectExists, Store, clock_warnings
from matriarch.sql.server import (
    MAX_REPLAY_DELAY,
    NoDatabase,
    Server,
    ServerFacts,
    choose_server,
    read_server_facts,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupRequest:
    """Everything a backup needs. `servers` are tried in order."""

    store: Store
    servers: list[Server]
    prefer: Prefer
    key: Kek | None
    task: BackupTask
    cluster: ClusterIdentity | None = None
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)


@dataclass(frozen=True, slots=True)
class _DumpSource:
    server: Server
    facts: ServerFacts
    databases: list[DatabaseInfo]
    roles: RolesText
    pg_dump_version: tuple[int, int]
    warnings: list[str]


async def backup(request: BackupRequest) -> tuple[OpenedManifest, tuple[str, ...]]:
    """Make the backup and return its manifest and warnings. If the named backup is already complete, return it."""
    task = request.task
    store = request.store
    _require_key(request)
    request.tracker.step("Connecting")
    await asyncio.to_thread(store.check)
    name = _name(task)
    if task.name is not None:
        completed = await asyncio.to_thread(_find_completed_attempt, request, name)
        if completed is not None:
            return completed, completed.body.warnings
    try:
        opened = await _try(request, name, request.prefer)
    except Unavailable as error:
        # A standby cancels queries that conflict with recovery, so retry on the primary.
        if error.reason != Reason.SOURCE_CHANGED or request.prefer != "standby":
            raise
        request.tracker.note = "the standby interrupted the dump; retrying on the primary"
        opened = await _try(request, name, "primary")
    return opened, opened.body.warnings


async def check_preconditions(request: BackupRequest) -> None:
    """Raise the error that would refuse this backup, without reading any rows."""
    _require_key(request)
    await asyncio.to_thread(request.store.check)
    source = await _check_source(request, request.prefer)
    await asyncio.to_thread(clock_warnings, request.store)
    await asyncio.to_thread(ownership.check_claim, request.store, source.facts.system_identifier)
    if not source.facts.superuser:
        for database in source.databases:
            with translate_errors():
                async with source.server.session(database.name, name="matriarch") as session:
                    await require_readable(session, database.name)
                    await session.close(timeout=5)  # Terminating it would log an error on the server.


def _require_key(request: BackupRequest) -> None:
    if request.task.encryption and request.key is None:
        raise Refused(
            "Cannot encrypt the backup because no key was given; set BACKUP_ENCRYPTION_KEY or give a key file.",
            reason=Reason.KEY_MISSING,
        )


def _name(task: BackupTask) -> BackupName:
    if task.name is None:
        return BackupName(datetime.now(UTC), names.new_id())
    name = names.parse(task.name)
    if name is None:
        raise Refused(f"{task.name!r} is not a valid backup name.", reason=Reason.BAD_SPEC)
    return name


def _find_completed_attempt(request: BackupRequest, name: BackupName) -> OpenedManifest | None:
    """Return the manifest of an earlier attempt, if the stored data is the data that it describes.

    Raises the error of an unreadable manifest, because a new attempt would delete that manifest's data, which has the
    same name.
    """
    store = request.store
    attempts = catalog.read_catalog(store, lambda backup: backup.startswith(name.id))
    for broken in attempts.broken:
        raise broken.error
    for manifest in attempts.manifests:
        if manifest.body.kind == "logical" and names.is_attempt_of(manifest.name, name):
            opened = manifest_reader.open_own(store, manifest, request.key)
            if all_objects_exist(store, manifest.body):
                return opened
            if manifest.body.directory is None:
                catalog.delete_backup(store, manifest)  # A later attempt has deleted or replaced its object.
    return None


def all_objects_exist(store: Store, body: Body) -> bool:
    """Return whether the first object is the one that was written, and the others match in number and size."""
    return is_whole(store, body.object) and (body.beside is None or catalog.is_complete(store, Manifest(body, "")))


async def _try(request: BackupRequest, name: BackupName, prefer: Prefer) -> OpenedManifest:
    if request.task.form == "plain":
        return await _attempt(request, name, prefer)
    name = names.attempt_of(name)  # Each attempt gets its own directory, so two attempts never collide.
    try:
        return await _attempt(request, name, prefer)
    except BaseException:
        # Delete this attempt's objects now. If the process is killed instead, the sweep deletes them.
        with contextlib.suppress(MatriarchError):
            await asyncio.shield(in_thread(lambda: discard(request.store, name.id, f"logical/{name}")))
        raise


async def _check_source(request: BackupRequest, prefer: Prefer) -> _DumpSource:
    """Choose the server and its databases. Raises Refused if they cannot be dumped from this machine."""
    task = request.task
    server = await choose_server(request.servers, prefer)
    session = await server.connect()
    try:
        with translate_errors():
            facts = await read_server_facts(session)
            # A safety backup must not block its restore, which itself refuses to replace a closed database.
            if not task.databases and prefer != "primary-only":
                await refuse_closed(session)
            if not task.databases and request.cluster is None:
                await refuse_forbidden(server, session)
            source_databases = await application_databases(server, session, task.databases)
            lacks = (
                [] if task.databases else await omission_warnings(server, session, [d.name for d in source_databases])
            )
            lacks += await privilege_warnings(server, [d.name for d in source_databases])
            async with session.transaction(isolation="repeatable_read", readonly=True):
                roles = await dump_roles(session)
    finally:
        await session.close(timeout=5)
    if prefer == "standby" and facts.role == "primary":
        lacks.append("No standby was usable, so the backup was taken from the primary.")
    elif prefer == "standby" and await _has_unlogged_tables(server, source_databases):
        return await _check_source(request, "primary")  # Only the primary has their rows.
    version = await asyncio.to_thread(require_tool, "pg_dump", facts.major)
    return _DumpSource(server, facts, source_databases, roles, version, lacks)


async def _has_unlogged_tables(server: Server, databases: list[DatabaseInfo]) -> bool:
    for database in databases:
        with translate_errors(), contextlib.suppress(NoDatabase):  # The dump will notice a dropped one too.
            async with server.session(database.name, name="matriarch") as session:
                if any(table.unlogged for table in await find_tables(session)):
                    return True
    return False


async def _attempt(request: BackupRequest, name: BackupName, prefer: Prefer) -> OpenedManifest:
    store = request.store
    task = request.task
    tracker = request.tracker
    source = await _check_source(request, prefer)
    server = source.server
    facts = source.facts
    source_databases = source.databases
    roles = source.roles
    version = source.pg_dump_version
    warnings = source.warnings + await asyncio.to_thread(clock_warnings, store)
    begun = names.timestamp(datetime.now(UTC))
    await asyncio.to_thread(ownership.claim, store, request.cluster, facts.system_identifier, begun)
    if not roles.passwords:
        warnings.append("Roles were saved without passwords because the backup's role cannot read pg_authid.")
    if not task.encryption:
        warnings.append("This backup is not encrypted: anyone with read access to the store can read the data.")
    if facts.replay_delay > MAX_REPLAY_DELAY:
        warnings.append(
            f"The data is {facts.replay_delay / 60:.0f} minutes old because only a standby with delayed "
            "replay was reachable."
        )

    # A cluster's backup role must be able to read everything, so its backups are never partial.
    as_owner = request.cluster is None and not facts.superuser
    origin = origin_of(request.cluster, facts, f"pg_dump {version[0]}.{version[1]}")
    dek = Dek.generate() if task.encryption else None
    encryption = None
    if dek is not None:
        assert request.key is not None
        slot = await asyncio.to_thread(wrap_for_store, store, request.key, dek)
        encryption = Encryption(suite=SUITE, dek=dek.id, slots=(slot,))
    codec: Literal["none", "gzip"] = "gzip" if task.compression else "none"
    estimate = sum(d.size for d in source_databases)
    tracker.step("Dumping", bytes_total=estimate, tables_total=0)
    estimate = estimate_stored_size(estimate, compression=task.compression)

    def pack(path: str, estimate: int, part: int | None = None) -> Packer:
        context = object_context(origin=origin, backup_id=name.id, path=path, codec=codec)
        return Packer(
            store, path, codec=codec, context=context, dek=dek, encryption=encryption, estimate=estimate, part=part
        )

    endings = {"compressed": task.compression, "encrypted": task.encryption}
    if task.form == "plain":
        file = name.file(**endings)
        parts = None
        path = f"logical/{file}"
    else:
        file = str(name)
        path = name.member(directory_objects.FIRST, **endings)
        parts = directory_objects.Parts(
            lambda file, size: pack(name.member(file, **endings), size, PART_OF_MANY), task.jobs
        )

    async with Marker(store, name.id) as marker:
        # Delete what an earlier attempt left under this name. It has no manifest, or this attempt would not have
        # started. Check that it exists first, because the writer's credentials may not permit deletes.
        if await asyncio.to_thread(store.size, path) is not None:
            await asyncio.to_thread(store.delete, path)
        packer = await in_thread(
            # With parallel uploads, smaller parts save memory. They grow to fit three times the estimate.
            lambda: pack(path, estimate) if parts is None else pack(path, estimate // 3, PART_OF_MANY),
            undo=Packer.abort,
        )
        try:
            with packer:
                await in_thread(lambda: packer.write(_preamble(name, facts, roles.sql).encode()))
                packer.end_section("roles")
                known_roles = set(roles.known)
                dumped = []
                for d in source_databases:
                    try:
                        dumped.append(
                            await dump_database(
                                server, d.name, packer, tracker, request.stop, parts, roles_made=known_roles,
                                warn=warnings.append, as_owner=as_owner,
                            )
                        )  # fmt: skip
                    except NoDatabase:
                        if task.databases:
                            raise
                        warnings.append(
                            f"Database {d.name} was dropped while other databases were being dumped, and was skipped."
                        )
                tracker.step("Completing")
                request.stop.check()
                data = await in_thread(packer.finish)
        except ObjectExists:
            raise Unavailable(
                f"Another attempt wrote {path} at the same time; the next attempt starts over.",
                reason=Reason.STORE_UNAVAILABLE,
            ) from None
        details = Details(
            sections=packer.sections,
            databases=tuple(dumped),
            role_passwords=roles.passwords,
            parts=() if parts is None else parts.done,
        )
        warnings += _warnings(details, source_databases)
        body = Body(
            format=FORMAT,
            kind="logical",
            sequence=0,
            previous=None,
            id=name.id,
            name=str(name),
            file=file,
            started=begun,
            finished="",
            resource=task.resource,
            schedule=task.schedule,
            scheduled_for=task.scheduled_for,
            origin=origin,
            snapshot_lsn=dumped[0].snapshot_lsn if dumped else "0/0",
            encryption=encryption,
            object=data,
            tables=len(details.application_tables),
            rows=sum(table.rows for table in details.application_tables),
            warnings=tuple(warnings),
            details="",
            directory=None if parts is None else parts.summary,
        )
        keys = [request.key] if request.key else []
        of_server = (not task.databases or server.database is None) if request.cluster is None else None
        is_whole = partial(all_objects_exist, store)
        return await in_thread(lambda: complete(store, body, details, dek, marker, keys, is_whole, of_server=of_server))


def estimate_stored_size(size: int, *, compression: bool) -> int:
    """Estimate the largest stored size of a dump of databases that take `size` bytes.

    bytea takes two hex digits per byte in SQL, and gzip reduces that overhead to 8%. An underestimate is harmless, but
    an overestimate leads to upload parts that do not fit in the Job's memory.
    """
    return size if compression else 2 * size


def _preamble(name: BackupName, facts: ServerFacts, roles: str) -> str:
    return (
        f"-- {name}: roles and databases of PostgreSQL {facts.version}, system {facts.system_identifier}\n"
        "-- For psql as a superuser, into a server that has none of the databases: psql -X -v ON_ERROR_STOP=1\n"
        f"SET client_encoding = 'UTF8';\n\n{roles}\n"
    )


def _warnings(details: Details, source_databases: list[DatabaseInfo]) -> list[str]:
    warnings = [
        f"Rows of unlogged tables in {d.name} are not in the backup (it was taken from a standby): "
        f"{', '.join(d.unlogged_skipped[:5])}."
        for d in details.databases
        if d.unlogged_skipped
    ]
    if details.parts:
        spread = {part.database for part in details.parts if part.kind == "rows"}
        warnings += [
            f"All rows of {d.name} were read by one session; for the possible causes, see Large databases in "
            "docs/backup/backups.md."
            for d in details.databases
            if d.size >= directory_objects.LARGE_DATABASE_BYTES and d.name not in spread
        ]
    if not source_databases:
        warnings.append("The server has no application database; only roles are in the backup.")
    elif (
        details.databases and not details.application_tables and not any(d.unlogged_skipped for d in details.databases)
    ):
        empty = ", ".join(d.name for d in details.databases[:5])
        warnings.append(f"The backup has no tables, because there are none in {empty}.")
    if any(not d.restricted for d in details.databases):
        warnings.append(
            "This pg_dump is too old to restrict psql meta-commands; update to 17.6, 16.10, 15.14 or later."
        )
    return warnings
