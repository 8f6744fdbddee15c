"""Restore a backup into a temporary database for a rehearsal."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import shutil
import socket
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from ipaddress import IPv4Address
from pathlib import Path
from urllib.parse import quote, urlencode

import asyncpg

from matriarch.backup.postgresql.drill.isolation import UNCONFINED, confine_for_migration, unconfined_warnings
from matriarch.backup.postgresql.drill.server import TemporaryServer, temporary_folder, temporary_server
from matriarch.backup.postgresql.drill.sort_order import rebuild_misordered_indexes
from matriarch.backup.postgresql.drill.superuser import find_superuser
from matriarch.backup.postgresql.installed_tools import require_temporary_server, require_tool
from matriarch.backup.postgresql.load.naming import BUILT_IN
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.restore import restore
from matriarch.backup.postgresql.recovery import restore as physical
from matriarch.backup.postgresql.recovery.settings import settings as recovery_settings
from matriarch.backup.sqlite.restore import unpack_checked
from matriarch.common import pki
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.database_url import is_sqlite_url
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.scratch import require_scratch, watching_reserve
from matriarch.common.stalls import time_limit
from matriarch.decide.restore.pitr import LATEST
from matriarch.jobs.spec import RestoreTask
from matriarch.migrations.history import HISTORY_TABLES
from matriarch.migrations.known_tools import TOOL_HISTORIES
from matriarch.migrations.source import Engine
from matriarch.postgres import sql
from matriarch.postgres.managed_objects import ROW_SECURITY_SCHEMA
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_reader import find_trusted
from matriarch.repository.stores.base import Store
from matriarch.sql.reindex.databases import read_databases
from matriarch.sql.server import Server
from matriarch.sql.sqlite.database import translate_errors

# From version 17, the server fires no event triggers. This turns on those that keep partitions in line with their
# table, on which a migration relies, and those that are created afterwards.
ONLY_OWN_EVENT_TRIGGERS = f"""DO $$ DECLARE other name; BEGIN
    IF current_setting('event_triggers', true) IS NOT NULL THEN
        FOR other IN SELECT evtname FROM pg_event_trigger JOIN pg_proc p ON p.oid = evtfoid
                     WHERE pronamespace IS DISTINCT FROM to_regnamespace('{ROW_SECURITY_SCHEMA}') LOOP
            EXECUTE format('ALTER EVENT TRIGGER %I DISABLE', other);
        END LOOP;
        EXECUTE format('ALTER DATABASE %I SET event_triggers = on', current_database());
    END IF;
END $$"""  # noqa: S608 - made of constants

# The real server may preload AGE in its configuration, which the copy lacks. The first Cypher query would then fail.
_LOAD_AGE = """
    DO $$ BEGIN
        IF EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname = 'age') THEN
            ALTER ROLE ALL SET session_preload_libraries = age;
        END IF;
    END $$
"""
_MIGRATING_ROLE = """
    SELECT coalesce((SELECT rolname FROM pg_roles WHERE rolname = $1),
                    (SELECT min(tableowner) FROM pg_tables WHERE tablename = ANY($2)), pg_get_userbyid(datdba))
    FROM pg_database WHERE datname = current_database()
"""
_RECOVERY_STALL = 3600  # seconds without progress
_ORIGINAL = "matriarch_original"


@dataclass(frozen=True, slots=True, kw_only=True)
class CopyOptions:
    scratch: Path | None = None
    # The rest applies to PostgreSQL.
    database: str = ""  # needed if the backup has several
    role: str = ""  # If the copy lacks it, the owner of the migration history or else of the database is used.
    schema: str | None = None
    options: str = ""
    reads_foreign_servers: bool = False  # only before a deploy, which runs the same code with the same access
    loopback: bool = False  # also listen on 127.0.0.1, for another tool
    in_pod: bool = False  # That address is private, so the role connects on the usual port, with any password.


@dataclass(frozen=True, slots=True)
class Copy:
    url: str = field(repr=False)
    original_url: str | None = None  # a clone that stays unchanged, from which the comparison reads the earlier rows
    superuser: Server | None = None  # None for SQLite


async def require_programs_for(url: str) -> None:
    """Raise Refused (VersionUnsupported) if this machine cannot run a copy, before time is spent on a backup."""
    if is_sqlite_url(url):
        return
    server = Server.from_url(url)
    async with server.session(server.database or "postgres", name="matriarch rehearsal") as session:
        major = session.get_server_version().major
    await asyncio.to_thread(require_temporary_server, major)


@contextlib.asynccontextmanager
async def restored_copy(
    store: Store,
    keys: tuple[Kek, ...],
    backup: str,
    options: CopyOptions,
    *,
    allow_unencrypted: bool = False,
    record_failure: bool = True,
    tracker: ProgressTracker | None = None,
    stop: StopFlag | None = None,
) -> AsyncIterator[Copy]:
    """Restore a backup, and delete the copy afterwards. Raises MatriarchError.

    With `record_failure`, the store records a backup that does not load as faulty.
    """
    tracker = tracker or ProgressTracker()
    stop = stop or StopFlag()
    opened = await asyncio.to_thread(find_trusted, store, backup, keys, allow_unencrypted, None)
    if opened.body.sqlite is not None:
        async with temporary_folder(options.scratch) as folder:
            require_scratch(folder, 2 * opened.body.size)
            path = folder / "copy.db"
            original = folder / "original.db"
            await in_thread(lambda: unpack_checked(store, opened, path, tracker, stop))
            with translate_errors(original):
                await in_thread(lambda: shutil.copyfile(path, original))
            async with watching_reserve(folder):
                yield Copy(f"file:{path}", f"file:{original}")
        return
    async with _isolated_server(options) as server:
        task = RestoreTask(
            backup=opened.body.name,
            mode="new",
            restore_id=server.folder.name,
            manifest_sha256=opened.manifest.sha256,
            allow_unencrypted=allow_unencrypted,
            locale_fallback=True,
            amcheck=False,
        )
        request = RestoreRequest(
            store=store,
            servers=[],  # known once the server has been created
            keys=keys,
            task=task,
            tracker=tracker,
            stop=stop,
            is_managed=record_failure,
            is_temporary=True,
            adopt_server_settings=True,
        )
        load = _load_logical if opened.body.physical is None else _load_physical
        database = await load(server, opened, request, options.database)
        async with server.server.session(database, name="matriarch rehearsal") as session:
            for warning in await unconfined_warnings(session):
                tracker.warn(warning, UNCONFINED)
        yield await _prepare(server, database, options)


@contextlib.asynccontextmanager
async def empty_copy(engine: Engine, options: CopyOptions, name: str = "app") -> AsyncIterator[Copy]:
    """Yield a new, empty database, which is deleted afterwards."""
    if engine == "sqlite":
        async with temporary_folder(options.scratch) as folder:
            (folder / "copy.db").touch()
            yield Copy(f"file:{folder / 'copy.db'}")
        return
    async with _isolated_server(options) as server:
        await server.start_empty(None, {})
        async with server.server.session("postgres", name="matriarch rehearsal") as session:
            if name != "postgres":
                await session.execute(f"CREATE DATABASE {sql.quote(name)}")
        yield await _prepare(server, name, options)


@contextlib.asynccontextmanager
async def _isolated_server(options: CopyOptions) -> AsyncIterator[TemporaryServer]:
    async with temporary_server(options.scratch) as server:
        server.reads_foreign_servers = options.reads_foreign_servers
        server.overrides |= {"fsync": "off", "track_counts": "on", "allow_in_place_tablespaces": "on"}
        if options.loopback:
            _listen_on_loopback(server, options)
        yield server


async def _load_logical(server: TemporaryServer, opened: OpenedManifest, request: RestoreRequest, database: str) -> str:
    database = _choose_database([entry.name for entry in opened.details.databases], database)
    request.tracker.step("Starting")
    await server.start_for(opened, database)
    task = replace(request.task, databases=(database,))
    restored = await restore(replace(request, servers=[server.server], task=task))
    return restored.databases[0]  # The database postgres gets another name.


async def _load_physical(
    server: TemporaryServer, opened: OpenedManifest, request: RestoreRequest, database: str
) -> str:
    """Recover to the end of the backup, without the WAL archive."""
    await asyncio.to_thread(require_tool, "postgres", opened.body.origin.major)
    files = physical.PhysicalRestoreRequest(
        store=request.store,
        keys=request.keys,
        backup=opened.body.name,
        directory=server.data,
        allow_unencrypted=request.task.allow_unencrypted,
        temporary=True,
        tracker=request.tracker,
        stop=request.stop,
    )
    await in_thread(lambda: physical.restore(files))
    server.superuser = await in_thread(lambda: find_superuser(server.data))
    (server.data / "postgresql.auto.conf").write_text(recovery_settings(LATEST, None, None))
    request.tracker.step("Replaying")
    try:
        async with time_limit(None, request.tracker, request.stop, stall=_RECOVERY_STALL):
            await server.start()
            await server.preload_installed()
    except TimeoutError:
        raise Refused(
            f"The copy did not finish its recovery: {server.error_message()}", reason=Reason.TIMED_OUT
        ) from None
    await rebuild_misordered_indexes(server.server, only_if_changed=True)  # The migration would miss rows in them.
    return _choose_database(await read_databases(server.server), database)


def _choose_database(names: Sequence[str], preferred: str) -> str:
    if preferred in names:
        return preferred
    candidates = [name for name in names if name not in BUILT_IN] or names[:1]
    if len(candidates) != 1:
        raise Refused(
            f"The backup has these databases: {', '.join(candidates) or 'none'}. Choose one with --database.",
            reason=Reason.BAD_SPEC,
        )
    return candidates[0]


async def _prepare(server: TemporaryServer, database: str, options: CopyOptions) -> Copy:
    password = secrets.token_hex(16)
    histories = [*HISTORY_TABLES.values(), *TOOL_HISTORIES]
    async with server.server.session(database, name="matriarch rehearsal") as session:
        await confine_for_migration(session, may_read=options.reads_foreign_servers)
        if await session.fetchval("SELECT to_regnamespace($1) IS NOT NULL", ROW_SECURITY_SCHEMA):
            await session.execute(ONLY_OWN_EVENT_TRIGGERS)
        await session.execute(_LOAD_AGE)
        role = await session.fetchval(_MIGRATING_ROLE, options.role, histories)
        await session.execute(
            "SET password_encryption = 'scram-sha-256';"
            f"ALTER ROLE {sql.quote(role)} LOGIN PASSWORD '{password}' VALID UNTIL 'infinity' CONNECTION LIMIT -1"
        )
    parameters = {name: server.server.settings[name] for name in ("host", "port")}
    host = ""
    original = None
    async with server.server.session("template1", name="matriarch rehearsal") as session:
        with contextlib.suppress(asyncpg.PostgresError):  # The comparison then saves all rows beforehand.
            await session.execute(f"CREATE DATABASE {_ORIGINAL} TEMPLATE {sql.quote(database)} STRATEGY file_copy")
            original = f"postgresql://{server.superuser}@/{_ORIGINAL}?{urlencode(parameters)}"
    if options.loopback:
        host = f"127.0.0.1:{parameters['port']}"
        parameters = {"sslmode": "verify-full", "sslrootcert": str(server.folder / "ca.crt")}
    if options.schema:
        parameters["schema"] = options.schema
    if options.options:
        parameters["options"] = options.options
    url = f"postgresql://{quote(role, safe='')}:{password}@{host}/{quote(database, safe='')}?{urlencode(parameters)}"
    return Copy(url, original, server.server)


def _listen_on_loopback(server: TemporaryServer, options: CopyOptions) -> None:
    """Let another tool connect as it does in a deploy: over TCP, with TLS."""
    now = datetime.now(UTC)
    authority = pki.create_ca("rehearsal", "local", now)
    pair = pki.issue(authority, "localhost", ("localhost", IPv4Address("127.0.0.1")), now, server=True)
    for name, text in (("ca.crt", authority.certificate), ("tls.crt", pair.certificate), ("tls.key", pair.key)):
        (server.folder / name).touch(mode=0o600)
        (server.folder / name).write_text(text)
    if options.in_pod:
        server.hba += f'host all "{options.role}" 127.0.0.1/32 trust\n'
    else:
        server.hba += "host all all 127.0.0.1/32 scram-sha-256\n"
        with socket.create_server(("127.0.0.1", 0)) as listener:
            server.overrides["port"] = str(listener.getsockname()[1])
    server.overrides |= {
        "listen_addresses": "127.0.0.1",
        "ssl": "on",
        "ssl_cert_file": str(server.folder / "tls.crt"),
        "ssl_key_file": str(server.folder / "tls.key"),
        "row_security": "off",
    }
