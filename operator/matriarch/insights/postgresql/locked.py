# ruff: noqa: S608 - constants only
"""Subqueries for the relations of the current database that cannot be measured without waiting for a lock.

A lock that is only requested counts too, because later requests queue behind it.
"""

_LOCKS = """(SELECT relation, mode FROM pg_catalog.pg_locks WHERE locktype = 'relation' AND database = (
    SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())) locks"""

# Measuring a table also opens its indexes, its TOAST table and that table's index.
LOCKED_TABLES = f"""
    SELECT coalesce(parent.oid, indrelid, relation) AS oid FROM {_LOCKS}
    LEFT JOIN pg_catalog.pg_index ON indexrelid = relation
    LEFT JOIN pg_catalog.pg_class parent ON parent.reltoastrelid = coalesce(indrelid, relation)
    WHERE mode = 'AccessExclusiveLock'"""

LOCKED_SEQUENCES = f"""
    SELECT relation FROM {_LOCKS}
    WHERE mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')"""
