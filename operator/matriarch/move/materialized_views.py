"""Refresh the target's materialized views, which its migrations computed from empty tables."""

from __future__ import annotations

from collections.abc import Collection

import asyncpg

from matriarch.common.errors import Refused
from matriarch.move.findings import Findings, Notice
from matriarch.move.target import STATEMENT_ERRORS
from matriarch.postgres.session_settings import RESTRICTED_KINDS
from matriarch.sql.application import adopt_sql, application_settings, with_function_paths
from matriarch.sql.server import Session

# The catalog does not record which tables a function reads, so a view in the schema $2 that calls one counts too.
# A view reads more relations than each view that it builds on, which gives the order.
_STALE_VIEWS = """
    WITH RECURSIVE reads (view, class, object) AS (
        SELECT oid, tableoid, oid FROM pg_class WHERE relkind = 'm' AND relispopulated
        UNION
        SELECT view, refclassid, refobjid FROM reads
        JOIN pg_rewrite r ON ev_class = object AND class = 'pg_class'::regclass AND ev_type = '1'
        JOIN pg_depend ON (classid, objid) = (r.tableoid, r.oid))
    SELECT view::regclass::text AS identifier, relname AS name, pg_get_userbyid(relowner) AS owner,
           pg_has_role(relowner, 'USAGE') AS is_owned
    FROM reads JOIN pg_class c ON c.oid = view JOIN pg_namespace n ON n.oid = relnamespace
    LEFT JOIN pg_proc p ON class = 'pg_proc'::regclass AND p.oid = object
    LEFT JOIN pg_language l ON l.oid = prolang
    GROUP BY view, relname, relowner
    HAVING bool_or(class = 'pg_class'::regclass AND object = ANY ($1::oid[]))
        OR bool_or(nspname = $2 AND lanname NOT IN ('c', 'internal'))
    ORDER BY count(*), view
"""
_SETTINGS = "SELECT name, coalesce(current_setting(name, true), '') FROM unnest($1::text[]) AS name"


async def refresh_views(session: Session, schema: str, table_oids: Collection[int], findings: Findings) -> None:
    """Refresh the views that read these tables, in the caller's transaction. Raises Refused."""
    if not (views := await session.fetch(_STALE_VIEWS, list(table_oids), schema)):
        return
    application = await application_settings(session)
    for view in views:
        if not view["is_owned"]:
            message = f"the materialized view lacks the moved rows; refresh it as {view['owner']}"
            findings.add(Notice.VIEW_NOT_REFRESHED, view["name"], None, message)
            continue
        # The view must hold what the application's own refresh would give it, and no row that a policy hides.
        settings = application.of_roles(view["owner"]) | {"row_security": "on", RESTRICTED_KINDS: ""}
        refresh = f"REFRESH MATERIALIZED VIEW {view['identifier']}"
        own_settings = {row[0]: row[1] for row in await session.fetch(_SETTINGS, list(settings))}
        try:
            await session.execute(adopt_sql(settings) + with_function_paths(refresh, settings["search_path"]))
        except STATEMENT_ERRORS as error:
            raise _refresh_failed(error, refresh) from None
        await session.execute(adopt_sql(own_settings))


def _refresh_failed(error: asyncpg.PostgresError, refresh: str) -> Refused:
    """The server's message is not used, because it can contain values."""
    return Refused(
        f"`{refresh}` failed on the moved rows ({type(error).__name__}), so no rows were moved. Correct the view, or "
        "empty it with that statement and WITH NO DATA. Then run the move again.",
        reason="MoveRejected",
    )
