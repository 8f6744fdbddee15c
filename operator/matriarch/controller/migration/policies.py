"""Read whether the row security that a Database declares is in place.

The Database's status cannot tell, because it may be from before the deploy created a table.
"""

from __future__ import annotations

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Unavailable
from matriarch.controller import sql
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.database import catalog
from matriarch.controller.database.spec import desired_database
from matriarch.controller.env import Env
from matriarch.controller.migration.target import TargetDatabase
from matriarch.decide.database.plan import listed
from matriarch.decide.database.row_security import awaited_tables


def declares_policies(target: TargetDatabase) -> bool:
    entries = target.resource.spec.row_security if target.resource is not None else None
    return any(entry.policies for entry in entries or ())


async def awaited_policies(env: Env, cluster: BackupContext, target: TargetDatabase, *, has_failed: bool) -> str | None:
    """Return a message about the tables that lack their policies, or None.

    After a deploy that `has_failed`, a changed policy may need a column that was never added. Only the tables that
    have no row security at all count then.
    """
    database = target.resource
    if database is None or cluster.cluster is None or cluster.cluster_object is None or not declares_policies(target):
        return None
    desired = desired_database(database, cluster.cluster)
    try:
        async with sql.connect(env, cluster.cluster_object, target.name) as connection:
            facts = await catalog.read_database(connection, desired, target.owner)
    except (Unavailable, asyncpg.PostgresError) as error:
        return f"The policies of Database {database.metadata.name} cannot be read: {safe_error_text(error)}."
    tables = [
        table for table in awaited_tables(desired, facts) if not (has_failed and facts.tables[table].row_security)
    ]
    if not tables:
        return None
    obstacles = [c for c in database.status.conditions if c.type == "TablesProtected" and c.status != "True"]
    cause = obstacles[0].message if obstacles else None
    names = listed([str(table) for table in tables])
    return f"Database {database.metadata.name} has not applied its policies to {names}. {cause or ''}".strip()
