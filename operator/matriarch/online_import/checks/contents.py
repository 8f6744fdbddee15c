"""Find the objects in the source database that cannot be copied or replicated as they are."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from matriarch.common.errors import NextStep
from matriarch.common.progress import size
from matriarch.online_import import description, paused_tables
from matriarch.online_import.catalog import (
    CAN_GUARD,
    GUARD,
    IMPORTED_RELATION,
    READABLE,
    ImportedTable,
    kept,
    names,
    user_object,
)
from matriarch.online_import.model import Finding, about
from matriarch.online_import.side import Side
from matriarch.sql.catalog import HASHED_ON_ENUM


class _CatalogCheck(NamedTuple):
    finding: Finding
    query: str  # returns the names of the objects that the finding applies to


def _relations(condition: str) -> str:
    return f"SELECT c.oid::regclass::text FROM pg_class c WHERE {IMPORTED_RELATION} AND {condition} ORDER BY 1"


UNSUPPORTED_EXTENSIONS = ("timescaledb", "citus", "pglogical", "age")

_USE_BACKUP = "Remove them or leave them out, or use `matriarch backup` and `matriarch restore` instead."
_OTHER_SLOTS = "SELECT FROM pg_replication_slots WHERE database = current_database() AND slot_name !~ '^import_'"

_ALWAYS = [
    _CatalogCheck(
        Finding(
            "obstacle",
            "NotOwner",
            "The source's login lacks the privileges to copy and close its own tables",
            "Grant it ALL on them, or use a superuser.",
        ),
        _relations(f"relkind IN ('r', 'p') AND pg_has_role(relowner, 'USAGE') AND NOT ({READABLE} AND {CAN_GUARD})"),
    ),
    _CatalogCheck(
        Finding(
            "consent",
            "UnguardedTables",
            "Without the TRIGGER and UPDATE privileges, the source's login cannot close",
            "Stop what writes to them before the cut-over, or those writes stay on the source.",
        ),
        _relations(f"relkind = 'r' AND NOT pg_has_role(relowner, 'USAGE') AND NOT ({CAN_GUARD})"),
    ),
    _CatalogCheck(
        Finding(
            "consent",
            "UnreadableSequences",
            "The source's login cannot read these sequences",
            "Each continues after the last value in its columns, or starts again if it fills none.",
        ),
        _relations(f"relkind = 'S' AND NOT ({READABLE})"),
    ),
    _CatalogCheck(
        Finding(
            "obstacle",
            "RowSecurity",
            "Row security hides rows from the source's login",
            "Use a login with BYPASSRLS, or run ALTER TABLE … NO FORCE ROW LEVEL SECURITY.",
        ),
        _relations("relrowsecurity AND row_security_active(c.oid)"),
    ),
    _CatalogCheck(
        Finding(
            "obstacle",
            "HashPartitionOnEnum",
            "Rows would belong to other partitions, because the hash key is an enum",
            "Use `matriarch backup` and `matriarch restore` instead.",
        ),
        _relations(f"relkind = 'r' AND {HASHED_ON_ENUM}"),
    ),
    _CatalogCheck(
        Finding(
            "obstacle", "UnsupportedObject", "Functions in untrusted languages would run as the server", _USE_BACKUP
        ),
        f"""SELECT o.oid::regprocedure::text FROM pg_proc o JOIN pg_language l ON l.oid = prolang
            WHERE NOT lanpltrusted AND prokind <> 'a' AND {user_object("o", "pronamespace")}""",
    ),
    _CatalogCheck(
        Finding("obstacle", "UnsupportedExtension", "These extensions manage tables or writes themselves", _USE_BACKUP),
        f"SELECT extname FROM pg_extension o WHERE extname IN {UNSUPPORTED_EXTENSIONS} AND {kept('o')}",
    ),
    _CatalogCheck(
        Finding(
            "obstacle",
            "SourceSubscribes",
            "Subscriptions would keep writing to the closed source",
            "Drop them, and create them on the target after the cut-over.",
        ),
        """SELECT subname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
          WHERE datname = current_database() AND subname !~ '^import_[0-9a-f]{12}_back$'""",
    ),
    _CatalogCheck(
        Finding(
            "consent",
            "PublishesAllTables",
            "The import's own tables will reach the subscribers of these publications",
            "A PostgreSQL subscriber stops until it has them, so first run there: CREATE SCHEMA matriarch_import "
            "CREATE TABLE state (side text PRIMARY KEY, state text) "
            "CREATE TABLE marker (id int PRIMARY KEY, token int8);",
        ),
        f"SELECT pubname FROM pg_publication WHERE puballtables AND EXISTS ({_OTHER_SLOTS})",
    ),
    _CatalogCheck(
        Finding("warning", "Publications", "Publications are not copied", "Create them again after `finish`."),
        "SELECT pubname FROM pg_publication WHERE pubname !~ '^(import_[0-9a-f]{12}$|matriarch_search_)'",
    ),
    _CatalogCheck(
        Finding(
            "warning", "PreparedTransactions", "Prepared transactions block the import", "Commit or roll them back."
        ),
        "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()",
    ),
    _CatalogCheck(
        Finding("warning", "Tablespaces", "These relations move to the default tablespace"),
        _relations("reltablespace <> 0"),
    ),
    _CatalogCheck(
        Finding("warning", "InvalidIndexes", "Invalid indexes are not copied"),
        _relations("c.oid IN (SELECT indexrelid FROM pg_index WHERE NOT indisvalid)"),
    ),
]
_ONLINE = [
    _CatalogCheck(
        Finding(
            "obstacle",
            "ReplicaTriggers",
            "ENABLE ALWAYS and ENABLE REPLICA triggers would fire again on the target",
            NextStep(
                command="Run ALTER TABLE … ENABLE TRIGGER, or use --offline.",
                resource="Run ALTER TABLE … ENABLE TRIGGER, or use spec.offline.",
            ),
        ),
        f"""SELECT tgname || ' on ' || tgrelid::regclass FROM pg_trigger o
           WHERE tgenabled IN ('A', 'R') AND tgname <> '{GUARD}' AND {kept("o")}""",
    ),
]
_PAUSED = {
    "UnloggedTables": ("Unlogged tables", ""),
    "ExtensionRows": ("Extensions' configuration tables", "They get no trigger, so do not change them meanwhile."),
    "OtherOwner": (
        "Other roles' tables",
        "If they change on the target, a rollback must be able to write to them and to bypass their triggers.",
    ),
    "NoReplicaIdentity": (
        "Tables with no key, and with a generated column or a type without equality such as json,",
        "With a primary key, they would be replicated.",
    ),
}


async def check_contents(source: Side, tables: Sequence[ImportedTable], *, offline: bool) -> list[Finding]:
    session = source.session
    findings = []
    checks = _ALWAYS if offline else _ALWAYS + _ONLINE
    for finding, query in checks:
        findings += about(finding, await names(session, query))
    fix = f"{_USE_BACKUP} Large objects cannot be left out."
    findings += about(
        Finding("obstacle", "UnsupportedObject", "The import does not copy objects such as these", fix),
        await description.unsupported_objects(session),
    )

    reasons = [] if offline else [(table, await paused_tables.reason_to_pause(source, table)) for table in tables]
    configuration = [(rows.table, "ExtensionRows") for rows in await paused_tables.filled_configuration(source)]
    for reason, (subject, fix) in _PAUSED.items():
        if paused := [table for table, cause in (*reasons, *configuration) if cause == reason]:
            size_bytes, seconds = await paused_tables.estimate(source, paused)
            message = f"{subject} are copied during the pause. Their {size(size_bytes)} add about {seconds:.1f} s to it"
            findings += about(Finding("consent", reason, message, fix), paused)

    keyless = [table for table, cause in reasons if table.needs_identity and not cause]
    indexed = "Until the import ends, these tables get a replica identity, and their updates write more WAL"
    full = "Until the import ends, these tables without a usable key get REPLICA IDENTITY FULL"
    slow = "Each replicated UPDATE or DELETE may scan the table; a primary key avoids that."
    with_index = [table for table in keyless if table.unique_index]
    without_index = [table for table in keyless if not table.unique_index]
    findings += about(Finding("consent", "ReplicaIdentity", indexed), with_index)
    findings += about(Finding("consent", "ReplicaIdentityFull", full, slow), without_index)
    return findings
