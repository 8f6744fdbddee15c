"""Find the objects in the source database that cannot be copied or replicated as they are."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from dataclasses import replace

import asyncpg

from matriarch.online_import import description
from matriarch.online_import.catalog import GUARD, IMPORTED_RELATION, ImportedTable, names, user_object
from matriarch.online_import.model import Finding
from matriarch.online_import.side import Side
from matriarch.postgres.sql import quote
from matriarch.sql.catalog import HASHED_ON_ENUM


def _relations(condition: str) -> str:
    return f"SELECT c.oid::regclass::text FROM pg_class c WHERE {IMPORTED_RELATION} AND {condition} ORDER BY 1"


_USE_BACKUP = "Remove them, or use `matriarch backup` and `matriarch restore` instead."
_OTHER_SLOTS = "SELECT FROM pg_replication_slots WHERE database = current_database() AND slot_name !~ '^import_'"

# Each finding applies to the objects that its query names.
_ALWAYS = {
    Finding(
        "obstacle", "NotOwner", "The source's login cannot copy and close what it does not own and read",
        "Make it a member of the owners' roles, or use a superuser.",
    ): _relations("""CASE WHEN relkind IN ('r', 'p', 'm', 'S') THEN NOT (pg_has_role(relowner, 'USAGE')
                     AND has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(relnamespace, 'USAGE')
                     AND (relkind IN ('m', 'S') OR has_table_privilege(c.oid, 'TRIGGER')
                          AND has_table_privilege(c.oid, 'UPDATE, DELETE, TRUNCATE'))) END"""),
    Finding(
        "obstacle", "RowSecurity", "Row security hides rows from the source's login",
        "Use a login with BYPASSRLS, or run ALTER TABLE … NO FORCE ROW LEVEL SECURITY.",
    ): _relations("relrowsecurity AND row_security_active(c.oid)"),
    Finding(
        "obstacle", "HashPartitionOnEnum", "Rows would belong to other partitions, because the hash key is an enum",
        "Use `matriarch backup` and `matriarch restore` instead.",
    ): _relations(f"relkind = 'r' AND {HASHED_ON_ENUM}"),
    Finding("obstacle", "UnsupportedObject", "Functions in untrusted languages would run as the server", _USE_BACKUP):
        f"""SELECT o.oid::regprocedure::text FROM pg_proc o JOIN pg_language l ON l.oid = prolang
            WHERE NOT lanpltrusted AND prokind <> 'a' AND {user_object("o", "pronamespace")}""",
    Finding("obstacle", "UnsupportedExtension", "These extensions manage tables or writes themselves", _USE_BACKUP):
        "SELECT extname FROM pg_extension WHERE extname IN ('timescaledb', 'citus', 'pglogical', 'age')",
    Finding(
        "obstacle", "SourceSubscribes", "Subscriptions would keep writing to the closed source",
        "Drop them, and create them on the target after the cut-over.",
    ): """SELECT subname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
          WHERE datname = current_database() AND subname !~ '^import_[0-9a-f]{12}_back$'""",
    Finding(
        "obstacle", "PublishesAllTables", "The import's own tables would reach the subscribers of these publications",
        "Publish a list of tables instead of FOR ALL TABLES.",
    ): f"SELECT pubname FROM pg_publication WHERE puballtables AND EXISTS ({_OTHER_SLOTS})",
    Finding("warning", "Publications", "Publications are not copied", "Create them again after `finish`."):
        "SELECT pubname FROM pg_publication WHERE pubname !~ '^(import_[0-9a-f]{12}$|matriarch_search_)'",
    Finding("warning", "PreparedTransactions", "Prepared transactions block the import", "Commit or roll them back."):
        "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()",
    Finding("warning", "Tablespaces", "These relations move to the default tablespace"):
        _relations("reltablespace <> 0"),
    Finding("warning", "InvalidIndexes", "Invalid indexes are not copied"):
        _relations("c.oid IN (SELECT indexrelid FROM pg_index WHERE NOT indisvalid)"),
}  # fmt: skip
_ONLINE = {
    Finding(
        "obstacle", "UnloggedTables", "Unlogged tables cannot be replicated",
        "Run ALTER TABLE … SET LOGGED, or use --offline.",
    ): _relations("relkind = 'r' AND relpersistence = 'u'"),
    Finding(
        "obstacle", "ReplicaTriggers", "ENABLE ALWAYS and ENABLE REPLICA triggers would fire again on the target",
        "Run ALTER TABLE … ENABLE TRIGGER, or use --offline.",
    ): f"""SELECT tgname || ' on ' || tgrelid::regclass FROM pg_trigger
           WHERE tgenabled IN ('A', 'R') AND tgname <> '{GUARD}'""",
}  # fmt: skip
_EXPRESSIONS = f"""
    SELECT c.oid::regclass::text, pg_get_userbyid(relowner), pg_get_expr(expression, c.oid)
    FROM (SELECT conrelid, conbin FROM pg_constraint
          UNION ALL SELECT indrelid, indexprs FROM pg_index
          UNION ALL SELECT indrelid, indpred FROM pg_index
          UNION ALL SELECT adrelid, adbin FROM pg_attrdef d
                    JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) AND attgenerated <> ''
    ) e (relation, expression) JOIN pg_class c ON c.oid = relation
    WHERE relkind = 'r' AND {IMPORTED_RELATION} AND expression::text ~ 'funcid [0-9]{{5}}'
"""


def about(finding: Finding, objects: Sequence[str]) -> list[Finding]:
    """Return the finding with the objects' names, or nothing if there are none."""
    return [replace(finding, message=f"{finding.message}: {', '.join(objects)}.")] if objects else []


async def check_contents(source: Side, tables: Sequence[ImportedTable], *, offline: bool) -> list[Finding]:
    session, found = source.session, []
    for finding, query in (_ALWAYS if offline else _ALWAYS | _ONLINE).items():
        found += about(finding, await names(session, query))
    found += about(
        Finding("obstacle", "UnsupportedObject", "The import does not copy objects such as these", _USE_BACKUP),
        await description.unsupported_objects(session),
    )
    found += about(
        Finding("obstacle", "ExtensionRows", "The import does not copy the rows in extensions' tables", _USE_BACKUP),
        await description.extension_rows(session),
    )
    message = "Indexes, checks or generated columns call functions that fail with the import's empty search path"
    found += about(
        Finding("obstacle", "FunctionSearchPath", message, "Run ALTER FUNCTION … SET search_path = public."),
        [name async for name in _path_dependent_expressions(source)],
    )
    return found if offline else found + await _check_replica_identities(source, tables)


async def _path_dependent_expressions(source: Side) -> AsyncIterator[str]:
    for table, owner, expression in await source.session.fetch(_EXPRESSIONS):
        try:
            await source.session.execute(
                f"BEGIN READ ONLY; SET LOCAL ROLE {quote(owner)}; SELECT {expression} FROM ONLY {table} LIMIT 20"
            )
        except (asyncpg.UndefinedFunctionError, asyncpg.UndefinedTableError, asyncpg.UndefinedObjectError):
            yield f"{expression} on {table}"
        except (asyncpg.InsufficientPrivilegeError, asyncpg.DataError, asyncpg.RaiseError):
            pass  # Privileges have their own finding, and a partial index does not cover every row.
        await source.session.execute("ROLLBACK")


async def _check_replica_identities(source: Side, tables: Sequence[ImportedTable]) -> list[Finding]:
    by_index, by_row, impossible = [], [], []
    for table in tables:
        if table.has_key or (table.has_primary_key and not table.needs_identity):
            continue
        if table.needs_identity and table.unique_index:
            by_index.append(f"{table} ({table.unique_index})")
        elif table.has_generated_column or not await _rows_are_comparable(source, table):
            impossible.append(str(table))
        elif table.needs_identity:
            by_row.append(str(table))
    index = "Until the import ends, a unique index becomes the replica identity of"
    full = "Until the import ends, these tables without a usable key get REPLICA IDENTITY FULL"
    slow = "Each replicated UPDATE or DELETE may scan the table; a primary key avoids that."
    none = "These tables have no replica identity by key, and a generated column or a type without equality, like json"
    return [
        *about(Finding("consent", "ReplicaIdentity", index), by_index),
        *about(Finding("consent", "ReplicaIdentityFull", full, slow), by_row),
        *about(Finding("obstacle", "NoReplicaIdentity", none, "Add a primary key, or use --offline."), impossible),
    ]


async def _rows_are_comparable(source: Side, table: ImportedTable) -> bool:
    try:
        await source.session.execute(f"SELECT DISTINCT 1, * FROM ONLY {table.identifier} LIMIT 0")
    except asyncpg.UndefinedFunctionError:
        return False
    except asyncpg.InsufficientPrivilegeError:
        pass  # This has its own finding.
    return True
