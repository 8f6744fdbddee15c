"""List the databases of a server and report what a logical backup cannot save."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import asyncpg

from matriarch.backup.postgresql.load.errors import without_row_values
from matriarch.backup.postgresql.logical.postgres_database import POSTGRES, has_user_tables
from matriarch.backup.postgresql.logical.properties import read_properties
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.sql import quote
from matriarch.repository.manifest_body import Database, LargeObjects
from matriarch.sql.server import NoDatabase, Server, ServerFacts, Session

# Selects foreign tables and every relation that reads them: views, and their partition or inheritance parents. Only
# views have a SELECT rule (ev_type 1). Other rules are ignored, because they run only when their table is written to.
_FAR = """
    WITH RECURSIVE far(oid) AS (
        SELECT oid FROM pg_catalog.pg_class WHERE relkind = 'f'
        UNION
        SELECT e.reader FROM far JOIN (
            SELECT d.refobjid AS read, r.ev_class AS reader
            FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_rewrite r ON r.oid = d.objid AND r.ev_type = '1'
            WHERE d.classid = 'pg_catalog.pg_rewrite'::regclass AND d.refclassid = 'pg_catalog.pg_class'::regclass
            UNION ALL
            SELECT inhrelid, inhparent FROM pg_catalog.pg_inherits) e ON e.read = far.oid)
"""

TEMPORARY = "matriarch_restore_"  # Name prefix of databases that a restore is loading. They are never backed up.
MAX_LISTED_DATABASES = 10  # Number of databases that the manifest of a physical backup lists.
# Starts the comment on a database that a restore replaced and kept. Such a database is not backed up either.
REPLACED = "matriarch: replaced by restore "
BEFORE = "_before_"  # Part of the name of a replaced database.

# A kept database is backed up again once a user has renamed it and raised its connection limit. With the limit of 0
# that the restore set, only a superuser can read it.
_OF_A_RESTORE = f"""(starts_with(datname, '{TEMPORARY}') OR (strpos(datname, '{BEFORE}') > 0 OR datconnlimit = 0)
                    AND coalesce(shobj_description(oid, 'pg_database'), '') LIKE '{REPLACED}%')"""

_MADE = "datname NOT IN ('template0', 'template1')"
"""Excludes only the built-in templates. Like pg_dumpall, a backup includes an application's template databases."""


@dataclass(frozen=True, slots=True)
class DatabaseInfo:
    name: str
    size: int


async def application_databases(
    server: Server, session: Session, requested: tuple[str, ...] = ()
) -> list[DatabaseInfo]:
    """Return the databases in `requested`. Raises Refused (BadSpec).

    The default is all but the built-in templates, and `postgres` only if users have tables in it.
    """
    rows = await _databases(session)
    databases = {r["name"]: DatabaseInfo(r["name"], r["size"]) for r in rows}
    if requested:
        if missing := [name for name in requested if name not in databases]:
            raise Refused(f"There is no database {missing[0]} on this server.", reason=Reason.BAD_SPEC)
        return [_require_loadable(databases[name]) for name in requested]
    if POSTGRES in databases:
        async with server.session(POSTGRES, name="matriarch") as inside:
            if not await has_user_tables(inside):
                del databases[POSTGRES]
    return [_require_loadable(database) for database in databases.values()]


async def describe_largest(session: Session, facts: ServerFacts, lsn: str) -> tuple[Database, ...]:
    """Describe the largest databases, without their content, for the manifest of a physical backup.

    This lets a restore identify the application's database after the cluster is gone. Returns an empty tuple if the
    query fails, because the backup is complete without this list.
    """
    try:
        async with session.transaction(isolation="repeatable_read", readonly=True):
            rows = [r for r in await _databases(session) if not r["maintenance"] and not r["template"]]
            rows.sort(key=lambda r: r["size"] or 0, reverse=True)
            return tuple(
                [
                    Database(
                        name=r["name"],
                        size=r["size"] or 0,
                        properties=await read_properties(session, r["name"], version=facts.version_number),
                        snapshot_lsn=lsn,
                        source=facts.role,
                        tables=(),
                        sequences=(),
                        large_objects=LargeObjects(count=0, hash=None),
                        unlogged_skipped=(),
                        extensions=(),
                        restricted=False,
                    )
                    # The default name.
                    for r in (
                        *rows[:MAX_LISTED_DATABASES],
                        *(r for r in rows[MAX_LISTED_DATABASES:] if r["name"] == "app"),
                    )
                ]
            )
    # Possible causes are a name in another encoding, or a standby that replays a DROP. If the session was lost, the
    # next query on it reports that.
    except (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError, ValueError):
        return ()


async def _databases(session: Session) -> list[asyncpg.Record]:
    return await session.fetch(f"""
        SELECT datname AS name, datname = 'postgres' AS maintenance, datistemplate AS template,
               CASE WHEN has_database_privilege(oid, 'CONNECT') THEN pg_database_size(oid) ELSE 0 END AS size
        FROM pg_catalog.pg_database
        WHERE datallowconn AND {_MADE} AND datconnlimit <> -2 -- a DROP that was interrupted
          AND NOT {_OF_A_RESTORE}
        ORDER BY datname COLLATE "C"
    """)  # noqa: S608 - made of constants


def _require_loadable(database: DatabaseInfo) -> DatabaseInfo:
    r"""Return the database, or raise Refused (BadSpec) if its name contains a line break.

    psql's `\connect` ends at the line break, so the rest of the name would run as commands when the dump is loaded.
    """
    if "\n" in database.name or "\r" in database.name:
        raise Refused(
            f"The name of database {database.name!r} has a line break, so psql would run the rest as commands "
            "if the backup were loaded by hand. Rename it (ALTER DATABASE … RENAME TO …), or list the "
            "databases to back up.",
            reason=Reason.BAD_SPEC,
        )
    return database


async def _closed_databases(session: Session) -> list[str]:
    rows = await session.fetch(f"""
        SELECT datname FROM pg_catalog.pg_database
        WHERE {_MADE} AND ((NOT datallowconn AND NOT {_OF_A_RESTORE})
           OR ({_OF_A_RESTORE} AND NOT starts_with(datname, '{TEMPORARY}') AND strpos(datname, '{BEFORE}') = 0))
        ORDER BY datname COLLATE "C"
    """)  # noqa: S608 - made of constants
    return [row[0] for row in rows]


async def refuse_closed(session: Session) -> None:
    """Raise Refused (DatabaseClosed) if a backup of all databases cannot read one that may have users' tables.

    Templates are exempt, because they are commonly closed to keep them from being changed.
    """
    rows = await session.fetch(f"""
        SELECT datname FROM pg_catalog.pg_database
        WHERE NOT datallowconn AND NOT datistemplate AND {_MADE} AND datconnlimit <> -2 AND NOT {_OF_A_RESTORE}
        ORDER BY datname COLLATE "C"
    """)  # noqa: S608 - made of constants
    if closed := [row[0] for row in rows]:
        raise Refused(
            f"The backup would omit databases that allow no connections: {format_names(closed)}. To include one, run "
            f"ALTER DATABASE {quote(closed[0])} ALLOW_CONNECTIONS true. To omit it on purpose, run ALTER DATABASE "
            f"{quote(closed[0])} IS_TEMPLATE true. On the command line, choose the others with --database. "
            "A physical backup includes all databases.",
            reason=Reason.DATABASE_CLOSED,
        )


async def refuse_forbidden(server: Server, session: Session) -> None:
    """Raise the connection error of a database that is closed to this role, such as a provider's own, with advice."""
    for row in await _databases(session):
        try:
            await (await server.connect(row["name"])).close(timeout=5)
        except NoDatabase:
            continue
        except MatriarchError as error:
            message = (
                f"Cannot back up all databases, because {row['name']} did not accept this role. Choose yours with "
                f"--database, or end the URL with its name. {error}"
            )
            error.args = (message,)
            raise


async def refuse_unsaved(session: Session, names: Sequence[str]) -> None:
    """Raise Refused (DatabaseClosed) if the safety backup cannot contain one of the databases to be replaced.

    A backup skips databases that allow no connections and those that an earlier restore kept.
    """
    rows = await session.fetch(
        f"""SELECT datname FROM pg_catalog.pg_database
            WHERE datname = ANY($1) AND (NOT datallowconn OR {_OF_A_RESTORE}) ORDER BY 1""",  # noqa: S608 - of constants
        list(names),
    )
    if closed := [row[0] for row in rows]:
        opens = "; ".join(
            f"ALTER DATABASE {quote(name)} ALLOW_CONNECTIONS true CONNECTION LIMIT -1; "
            f"COMMENT ON DATABASE {quote(name)} IS NULL"
            for name in closed
        )
        raise Refused(
            f"The safety backup could not read {format_names(closed)}, so nothing was replaced. Before you create a "
            f"new Restore, run {opens}.",
            reason=Reason.DATABASE_CLOSED,
        )


async def omission_warnings(server: Server, session: Session, included: Sequence[str]) -> list[str]:
    """Return warnings about apparent application data that a backup of all databases omits."""
    warnings = []
    if closed := await _closed_databases(session):
        warnings.append(f"Databases that allow no connections are not in the backup: {format_names(closed)}.")
    if POSTGRES not in included and (tables := await _extension_tables_in_postgres(server)):
        warnings.append(
            f"Tables of extensions in the database postgres are not in the backup: {format_names(tables)}. "
            "Physical backups include them."
        )
    return warnings


async def privilege_warnings(server: Server, names: Iterable[str]) -> list[str]:
    """Return a warning for each database with objects that pg_dump dumps only for a superuser."""
    warnings = []
    for name in names:
        try:
            lacks = await _unreadable_objects(server, name)
        except NoDatabase:  # Dropped since it was listed. The dump will notice that too.
            continue
        if lacks is None:
            return []
        if lacks:
            warnings.append(
                f"The backup of {name} omits {' and '.join(lacks)}: pg_dump dumps them only for superusers. "
                "Recreate them after a restore."
            )
    return warnings


async def _unreadable_objects(server: Server, name: str) -> list[str] | None:
    """Describe the objects in the database that this role cannot dump. Return None for a superuser."""
    async with server.session(name, name="matriarch") as session:
        if await session.fetchval("SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user"):
            return None
        # pg_user_mappings hides the options. Without access to pg_user_mapping, hidden options look the same as none.
        table = await session.fetchval("SELECT has_table_privilege('pg_catalog.pg_user_mapping', 'SELECT')")
        hidden = "umid IN (SELECT oid FROM pg_catalog.pg_user_mapping WHERE umoptions IS NOT NULL)"
        ((subscriptions, mappings),) = await session.fetch(f"""
            SELECT (SELECT count(*) FROM pg_catalog.pg_subscription
                    JOIN pg_catalog.pg_database d ON d.oid = subdbid
                    WHERE datname = current_database()),
                   (SELECT count(*) FROM pg_catalog.pg_user_mappings
                    WHERE umoptions IS NULL AND {hidden if table else "true"})
        """)  # noqa: S608 - made of constants
    lacks = [f"its subscriptions ({subscriptions})"] if subscriptions else []
    return lacks + ([f"the options, such as passwords, of its user mappings ({mappings})"] if mappings else [])


async def find_foreign_matviews(session: Session) -> tuple[str, ...]:
    """Return the quoted names of populated materialized views that read foreign tables, directly or indirectly.

    Refreshing them during a restore would query the foreign server and fail, because only superusers can dump the
    passwords.
    """
    rows = await session.fetch(f"""
        {_FAR}
        SELECT n.nspname, c.relname FROM far JOIN pg_catalog.pg_class c ON c.oid = far.oid
        JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        WHERE c.relkind = 'm' AND c.relispopulated ORDER BY 1, 2
    """)  # noqa: S608 - made of constants
    return tuple(f"{quote(schema)}.{quote(name)}" for schema, name in rows)


async def analyze(session: Session, database: str) -> str | None:
    """Analyze the database, except tables with foreign partitions or children, whose servers may be unreachable.

    ANALYZE calls index functions with an empty search path and fails on those that need another, as autovacuum does.
    The data is still correct, so this returns a warning that names the tables left without statistics, or None.
    """
    rows = await session.fetch(f"""
        {_FAR}
        SELECT n.nspname, c.relname, EXISTS (SELECT FROM pg_catalog.pg_inherits JOIN far ON far.oid = inhparent)
        FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        WHERE c.relkind IN ('r', 'p', 'm') AND c.relpersistence <> 't' AND c.oid NOT IN (SELECT oid FROM far)
    """)  # noqa: S608 - made of constants
    names = [f"{quote(schema)}.{quote(name)}" for schema, name, _ in rows]
    some = names if rows[0][2] else []
    try:
        for start in range(0, len(some) or 1, 500):
            await session.execute(f"ANALYZE {', '.join(some[start : start + 500])}")
    except asyncpg.PostgresError:
        return await _analyze_each(session, database, names)
    return None


async def _analyze_each(session: Session, database: str, names: Sequence[str]) -> str | None:
    failed = []
    reason = ""
    for name in names:
        try:
            await session.execute(f"ANALYZE {name}")
        except asyncpg.PostgresError as error:  # After a lost connection, the next ANALYZE raises another error type.
            failed.append(name)
            reason = reason or without_row_values(safe_error_text(error))
    if not failed:
        return None
    return (
        f"ANALYZE of {database} failed for {format_names(failed)}: {reason}. If an index calls a function that needs a "
        "search path, set one (ALTER FUNCTION … SET search_path), or autovacuum will fail too."
    )


def empty_views_warning(database: str, views: Sequence[str]) -> str:
    return (
        f"Materialized views in {database} that read foreign tables will be restored without rows: "
        f"{format_names(list(views))}. Run REFRESH MATERIALIZED VIEW after a restore."
    )


def dangling_oid_warning(database: str, columns: Sequence[str]) -> str:
    return (
        f"Columns in {database} of type regclass or similar contain OIDs of dropped objects. A restore may "
        f"reuse those OIDs, so it does not compare them: {format_names(list(columns))}."
    )


def xml_warning(database: str, columns: Sequence[str]) -> str:
    return (
        f"Columns in {database} contain xml values with a leading blank line. A restore loses that line and "
        f"does not compare these columns: {format_names(list(columns))}."
    )


async def _extension_tables_in_postgres(server: Server) -> list[str]:
    """Return the non-empty extension tables whose rows are all the user's, such as the jobs of pg_cron."""
    try:
        session = await server.connect("postgres")
    except Refused:  # The database does not exist, or this role may not connect to it.
        return []
    try:
        rows = await session.fetch("""
            SELECT format('%s.%s', n.nspname, c.relname) FROM pg_catalog.pg_class c
            JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
            WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition
              AND EXISTS (SELECT FROM pg_catalog.pg_extension, unnest(extconfig, extcondition) AS own (id, which)
                          WHERE id = c.oid AND which = '' AND pg_catalog.pg_relation_size(c.oid) > 0)
            ORDER BY 1
        """)
    finally:
        await session.close(timeout=5)
    return [row[0] for row in rows]


def format_names(names: list[str]) -> str:
    more = f" and {len(names) - 5} more" if len(names) > 5 else ""
    return ", ".join(names[:5]) + more
