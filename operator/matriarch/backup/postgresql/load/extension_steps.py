"""The extra steps that some extensions need in a logical restore.

pg_cron        can be created only in the database that it serves, but a restore loads under a temporary name.
TimescaleDB    must not react to the statements that rebuild its hypertables, and must restart its scheduler afterwards.
Apache AGE     stores the OIDs of schemas as plain numbers, and a restore changes them.

No scheduled job runs in a restored database before it has been compared with the manifest and has its final name.
"""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Sequence
from typing import NamedTuple

from matriarch.backup.postgresql.load.target import TargetDatabase
from matriarch.backup.postgresql.logical.sql_statements import Statement
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.config.preload import AT_START, EXTENSION_LIBRARIES, libraries
from matriarch.postgres.version import IMAGE_EXTENSIONS
from matriarch.repository.manifest_body import Database
from matriarch.sql.server import Server, Session

_NAME = "matriarch restore"
_CREATE = re.compile(rb"CREATE EXTENSION IF NOT EXISTS (\w+) ")
_LAUNCHER_TIMEOUT = 10  # seconds for PostgreSQL to restart pg_cron's launcher

# pg_cron's script accepts one other name, that of PostgreSQL's regression database. ALTER DATABASE cannot rename the
# current database, and a committed rename would survive a crash. No other session ever sees this one.
_CRON_ALIAS = "contrib_regression"
_BEFORE_CRON = b"""BEGIN;
UPDATE pg_catalog.pg_database SET datname = 'contrib_regression' WHERE datname = :'DBNAME';
"""
_AFTER_CRON = b"""UPDATE pg_catalog.pg_database SET datname = :'DBNAME' WHERE datname = 'contrib_regression';
COMMIT;
"""

# This sets timescaledb.restoring for the database, until the loader resets the database's settings.
_AFTER_TIMESCALEDB = b"""DO $$ BEGIN
    EXECUTE (SELECT pg_catalog.format('SELECT %s.timescaledb_pre_restore()', extnamespace::regnamespace)
             FROM pg_catalog.pg_extension WHERE extname = 'timescaledb');
END $$;
"""

# While it is restoring, TimescaleDB does not look for referenced rows in a hypertable's chunks. Its event trigger
# extends the key to them. The dump's own event triggers do not exist yet.
_FOREIGN_KEY = re.compile(rb"ALTER TABLE .* ADD CONSTRAINT \S+ FOREIGN KEY ")
_REFERENCED = re.compile(rb'(?:"[^"]*"|[^"])*? REFERENCES ((?:"[^"]*"|[^"(])+)\(')
_BEFORE_FOREIGN_KEY = b"""BEGIN;
SELECT pg_catalog.set_config(s.name, (s.name = 'event_triggers')::text, true)
FROM pg_catalog.pg_settings s, _timescaledb_catalog.hypertable
WHERE s.name IN ('timescaledb.restoring', 'event_triggers')
  AND ARRAY[schema_name, table_name]::text[] = pg_catalog.parse_ident(%s);
"""

# The rows are deleted and inserted, because one graph's new OID can be another's old one.
_RENUMBER_GRAPHS = """
    CREATE TEMPORARY TABLE graphs ON COMMIT DROP AS TABLE ag_catalog.ag_graph;
    CREATE TEMPORARY TABLE labels ON COMMIT DROP AS TABLE ag_catalog.ag_label;
    UPDATE pg_temp.labels SET graph = g.namespace::oid FROM pg_temp.graphs g WHERE g.graphid = graph;
    UPDATE pg_temp.graphs SET graphid = namespace::oid;
    DELETE FROM ag_catalog.ag_label;
    DELETE FROM ag_catalog.ag_graph;
    INSERT INTO ag_catalog.ag_graph TABLE pg_temp.graphs;
    INSERT INTO ag_catalog.ag_label TABLE pg_temp.labels;
"""


class _JobTable(NamedTuple):
    name: str  # Its schema depends on the installation and the version.
    key: str
    switch: str  # a column that takes 'on' and 'off'
    of_users: str = "true"


_JOB_TABLES = {
    "pg_cron": _JobTable("job", "jobid", "active"),
    "pg_partman": _JobTable("part_config", "parent_table", "automatic_maintenance"),
    "timescaledb": _JobTable("bgw_job", "id", "scheduled", of_users="id >= 1000"),
}
_EXTENSION_TABLE = """
    SELECT c.oid::regclass::text FROM pg_catalog.pg_extension e
    JOIN pg_catalog.pg_class c ON c.oid = ANY (e.extconfig) WHERE e.extname = $1 AND c.relname = $2
"""


async def preloaded(session: Session) -> set[str]:
    """Return the libraries that the server loaded at its start, without directories and suffixes."""
    value = await session.fetchval("SELECT pg_catalog.current_setting('shared_preload_libraries')")
    return {name.rpartition("/")[2].removesuffix(".so") for name in libraries(value)}


async def check_target(session: Session, databases: Sequence[Database]) -> None:
    """Raise Refused (BadSpec) if the server cannot create an extension of these databases."""
    loaded = await preloaded(session)
    available = {row[0] for row in await session.fetch("SELECT name FROM pg_catalog.pg_available_extensions")}
    major = session.get_server_version().major
    unavailable = IMAGE_EXTENSIONS - available
    for database in databases:
        if lacking := [name for name in database.extensions if name in unavailable]:
            raise Refused(
                f"{database.name} has the extension {lacking[0]}, which the target's PostgreSQL {major} lacks. "
                "Restore into a server that has it (docs/cluster/versions.md), "
                f"or add --exclude-extension {lacking[0]}",
                reason=Reason.BAD_SPEC,
            )
        if lacking := [name for name in AT_START if name in database.extensions and name not in loaded]:
            raise Refused(
                f"{database.name} has the extension {lacking[0]}, which must be loaded at server start. Add "
                "it to the target's shared_preload_libraries (in Kubernetes, to a Database's extensions) and "
                "restore again.",
                reason=Reason.BAD_SPEC,
            )
        if "pg_cron" in database.extensions and await session.fetchval(
            "SELECT true FROM pg_catalog.pg_database WHERE datname = $1", _CRON_ALIAS
        ):
            raise Refused(
                f"Restoring pg_cron needs the database name {_CRON_ALIAS}. Rename that database on the target.",
                reason=Reason.BAD_SPEC,
            )


def rewrite_create(statement: Statement) -> bytes | None:
    """Return the psql input that replaces a dump's CREATE EXTENSION, or None if the statement needs no change."""
    match (match := _CREATE.match(statement.outline)) and match[1]:
        case b"pg_cron":
            return _BEFORE_CRON + statement.text + _AFTER_CRON
        case b"timescaledb":
            return statement.text + _AFTER_TIMESCALEDB
    return None


def rewrite_foreign_key(statement: Statement) -> bytes | None:
    """Return the psql input that adds a foreign key in a database with TimescaleDB, or None for other statements."""
    if not _FOREIGN_KEY.match(statement.outline) or not (referenced := _REFERENCED.match(statement.sql)):
        return None
    tag = f"$m{secrets.token_hex(16)}$".encode()  # The name is in the dump's encoding, so it stays bytes.
    return _BEFORE_FOREIGN_KEY % (tag + referenced[1] + tag) + statement.text + b"COMMIT;\n"


async def after_load(server: Server, database: Database, destination: TargetDatabase) -> None:
    """Correct the OIDs and names in the extensions' own tables."""
    if "age" in database.extensions:
        async with server.session(destination.temporary, name=_NAME) as session:
            await session.execute(_RENUMBER_GRAPHS)
    # A copy's jobs must not change the original.
    if "pg_cron" in database.extensions and destination.name != database.name:
        async with server.session(destination.temporary, name=_NAME) as session:
            await session.execute(
                "UPDATE cron.job SET database = $1 WHERE database = $2", destination.name, database.name
            )


async def hold_jobs(server: Server, database: Database, destination: TargetDatabase) -> list[str]:
    """Switch off the jobs of a copy, and return how to release them. The server's settings are not ours to change."""
    schedulers = [name for name in _JOB_TABLES if name in database.extensions]
    if not schedulers:
        return []
    warnings = []
    async with server.session(destination.temporary, name=_NAME) as session:
        loaded = await preloaded(session)
        for scheduler in schedulers:
            jobs = _JOB_TABLES[scheduler]
            table = await session.fetchval(_EXTENSION_TABLE, scheduler, jobs.name)
            if table is None or EXTENSION_LIBRARIES[scheduler] not in loaded:
                continue
            held = await session.fetch(
                f"UPDATE {table} SET {jobs.switch} = 'off' WHERE {jobs.switch} = 'on' AND {jobs.of_users} "  # noqa: S608
                f"RETURNING pg_catalog.quote_literal({jobs.key})"
            )
            if keys := ", ".join(row[0] for row in held):
                release = f"UPDATE {table} SET {jobs.switch} = 'on' WHERE {jobs.key} IN ({keys})"  # noqa: S608
                warnings.append(f"The {scheduler} jobs of {destination.name} are held. To release them: {release}")
    return warnings


async def resume_schedulers(server: Server, database: Database, name: str) -> list[str]:
    """Restart the schedulers of a database that has got its final name. Return warnings about jobs that cannot run."""
    if not {"timescaledb", "pg_cron"} & set(database.extensions):
        return []
    async with server.session(name, name=_NAME) as session:
        # timescaledb_post_restore() would also reject a dump of another version, whose rows have just been compared.
        restart = await session.fetchval("""
            SELECT p.oid::regprocedure::text FROM pg_catalog.pg_proc p
            JOIN pg_catalog.pg_language l ON l.oid = p.prolang AND l.lanname = 'c'
            WHERE p.prosrc = 'ts_bgw_db_workers_restart'
        """)
        if restart:
            await session.execute(f"SELECT {restart}")
        return await _check_cron(session, name) if "pg_cron" in database.extensions else []


async def _check_cron(session: Session, name: str) -> list[str]:
    served = await session.fetchval("SELECT pg_catalog.current_setting('cron.database_name')")
    if served != name:
        return [f"The pg_cron jobs of {name} do not run, because the target's cron.database_name is {served}."]
    if await session.fetchval("SELECT pg_catalog.current_setting('max_worker_processes')") == "0":
        return []  # a temporary server
    # The switch terminated the launcher with the other sessions. Older versions of pg_cron do not start it again.
    for _ in range(_LAUNCHER_TIMEOUT * 5):
        if await session.fetchval(
            "SELECT true FROM pg_catalog.pg_stat_activity WHERE backend_type = 'pg_cron launcher'"
        ):
            return []
        await asyncio.sleep(0.2)
    return [f"pg_cron's launcher is not running. Restart PostgreSQL to run the jobs of {name}."]
