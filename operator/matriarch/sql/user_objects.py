# ruff: noqa: S608 - made of constants
"""SQL conditions that tell users' objects from those of PostgreSQL and its extensions, as pg_dump does.

A feature that keeps tables of its own in a database adds a condition for their schema.
"""

from __future__ import annotations


def outside_extensions(alias: str) -> str:
    """Return the condition that the catalog row `alias` is not a member of an extension."""
    # OFFSET keeps this an index look-up, also when the catalogs have not been analyzed since a restore.
    return f"""NOT EXISTS (SELECT FROM pg_catalog.pg_depend
                           WHERE classid = {alias}.tableoid AND objid = {alias}.oid AND deptype = 'e' OFFSET 0)"""


USER_SCHEMA = "n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'"
"""For the pg_namespace row `n`. It also excludes the temporary and TOAST schemas."""

USER_RELATION = f"""
    c.relnamespace NOT IN (SELECT n.oid FROM pg_catalog.pg_namespace n WHERE NOT ({USER_SCHEMA}))
    AND {outside_extensions("c")}
"""
"""For the pg_class row `c`, of any kind."""

USER_TABLE = f"c.relkind IN ('r', 'p') AND {USER_RELATION}"
"""For the pg_class row `c`. It includes both partitioned tables and their partitions."""
