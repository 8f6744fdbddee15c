"""Refuse to dump a table that keeps some of its rows on other servers.

pg_dump writes no rows of foreign tables. A table with foreign partitions or children would be in the backup with only
its local rows, and the backup would still verify.
"""

from __future__ import annotations

from matriarch.backup.postgresql.databases import format_names
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.sql.server import Session

CONSENT = "matriarch: backed up elsewhere"
"""In a foreign table's comment, accepts a backup without its rows. A comment reaches every way of taking a backup."""

_FOREIGN_CHILDREN = """
    SELECT c.oid::regclass::text AS name, inhparent::regclass::text AS parent,
           srvtype IS NOT DISTINCT FROM 'matriarch shard' AS is_bucket,
           strpos(coalesce(obj_description(c.oid, 'pg_class'), ''), $1) > 0 AS accepted
    FROM pg_foreign_table JOIN pg_class c ON c.oid = ftrelid JOIN pg_inherits ON inhrelid = c.oid
    JOIN pg_foreign_server s ON s.oid = ftserver
    WHERE c.relpersistence <> 't' ORDER BY 2, 1
"""


async def check_remote_rows(session: Session, database: str) -> list[str]:
    """Return warnings about rows on other servers. Raises Refused (ForeignPartitions) if rows would be missing."""
    children = await session.fetch(_FOREIGN_CHILDREN, CONSENT)
    if sharded := sorted({child["parent"] for child in children if child["is_bucket"]}):
        raise Refused(
            f"Database {database} is the coordinator of a sharded cluster, and a logical backup would lack the rows "
            f"of {format_names(sharded)}. Take a physical backup of the cluster by its name. To copy the rows into an "
            "ordinary database, run `matriarch topology export`.",
            reason=Reason.FOREIGN_PARTITIONS,
        )
    if missing := [child for child in children if not child["accepted"]]:
        names = format_names([f"{child['name']} of {child['parent']}" for child in missing])
        raise Refused(
            f"A backup of {database} would lack the rows of these foreign partitions: {names}. Back them up where "
            f"they are stored, then mark each one: COMMENT ON FOREIGN TABLE {missing[0]['name']} IS '{CONSENT}'.",
            reason=Reason.FOREIGN_PARTITIONS,
        )
    warnings = []
    if children:
        names = format_names([child["name"] for child in children])
        warnings.append(f"Rows of foreign partitions in {database} are not in the backup, as marked: {names}.")
    if await session.fetchval("SELECT to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL"):
        warnings.append(
            f"Database {database} uses Citus. The backup has the rows of all shards, but they have no common "
            "snapshot, so it is consistent only if nothing was written meanwhile. A restore needs the extension."
        )
    return warnings
