"""Plan the statements for a role's privileges in its database.

PostgreSQL grants on future tables only per creating role. Default privileges are therefore set for the owners of the
database, of the schema and of its present tables. A table from another role is covered by the next reconcile.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from matriarch.decide.role.facts import Change, DatabaseCatalog, DesiredRole, Grant, Target
from matriarch.postgres.sql import quote

_Privileges = dict[Target, frozenset[str]]

PRESETS = {
    "read-only": frozenset({"SELECT"}),
    "read-write": frozenset({"SELECT", "INSERT", "UPDATE", "DELETE"}),
}
_MAX_SHOWN_NAMES = 3
_NONE: frozenset[str] = frozenset()
_READ = frozenset({"SELECT"})
# Not `migrations` or `schema_version`, which can also be an application's own tables.
_HISTORY_TABLE = re.compile(
    r"(_prisma|_matriarch|_sqlx|__drizzle|__diesel_schema|schema|django|knex|mikro_orm|seaql|gorp)_migrations"
    r"|pgmigrations|alembic_version|goose_db_version|flyway_schema_history|atlas_schema_revisions|kysely_migration"
    r"|doctrine_migration_versions|sequelizemeta|__efmigrationshistory|databasechangelog",
    re.IGNORECASE,
)


def privilege_changes(desired: DesiredRole, catalog: DatabaseCatalog) -> list[Change]:
    """Return the grants and revocations that leave the role with exactly its privileges in the schemas it covers."""
    partitions = {} if desired.attributes.get("BYPASSRLS") else catalog.unprotected_partitions
    requested = _requested_privileges(desired, catalog, partitions)
    held = _held_privileges(desired, catalog, partitions, requested)

    changes = []
    for (verb, privileges, kind), targets in sorted(_group_differences(requested, held).items()):
        # Default privileges cannot exclude a table, so a new history table or partition needs one correction.
        is_expected = verb == "REVOKE" and all(_is_history(target) or target in partitions for target in targets)
        statements = _statements(desired.name, verb, privileges, kind, sorted(targets))
        changes += [replace(change, is_drift=False) if is_expected else change for change in statements]
    if desired.credentials is not None and desired.name not in catalog.may_connect:
        sql = f"GRANT CONNECT ON DATABASE {quote(desired.database)} TO {quote(desired.name)}"
        changes.append(Change(sql, sql))
    return changes


def _requested_privileges(
    desired: DesiredRole, catalog: DatabaseCatalog, partitions: Collection[Target]
) -> _Privileges:
    requested: _Privileges = defaultdict(frozenset)
    for grant in desired.grants:
        for target, owner, privileges in _expand(grant, catalog):
            if target in partitions and grant.tables is None:
                continue
            if owner.startswith("matriarch_"):  # The operator's tables, such as the audit log, can only be read.
                privileges &= {"USAGE"} if target.kind == "SCHEMA" else {"SELECT"}  # noqa: PLW2901
            if owner != desired.name:
                requested[target] |= privileges
    return requested


def _held_privileges(
    desired: DesiredRole, catalog: DatabaseCatalog, partitions: Mapping[Target, Target], requested: _Privileges
) -> _Privileges:
    """Return the role's privileges in its schemas, including those that the coming grants copy to partitions."""
    schemas = desired.schemas
    present = catalog.privileges.get(desired.name, {})
    held = {target: privileges for target, privileges in present.items() if target.schema in schemas}
    for partition, table in partitions.items():
        if table.schema in schemas:
            # TimescaleDB copies a grant on the table to its chunks. Revocations run after the grants.
            newly_granted = requested.get(table, _NONE) - held.get(table, _NONE)
            copied = newly_granted - requested.get(partition, _NONE)
            held[partition] = present.get(partition, _NONE) | copied
    return held


def _group_differences(requested: _Privileges, held: _Privileges) -> dict[tuple[str, str, str], list[Target]]:
    """Group the objects that need the same change, by verb, list of privileges and kind of object."""
    groups: dict[tuple[str, str, str], list[Target]] = defaultdict(list)
    for target in {*requested, *held}:
        current = held.get(target, _NONE)
        needed = requested.get(target, _NONE)
        for verb, privileges in (("REVOKE", current - needed), ("GRANT", needed - current)):
            if privileges:
                groups[verb, ", ".join(sorted(privileges)), target.kind].append(target)
    return groups


def missing_objects(desired: DesiredRole, catalog: DatabaseCatalog) -> list[str]:
    """Return the schemas and tables that the grants name and the database lacks."""
    missing = []
    for grant in desired.grants:
        if grant.schema not in catalog.schema_owners:
            missing.append(f"schema {quote(grant.schema)}")
        elif grant.tables is not None:
            present = {r.target.name for r in catalog.relations.get(grant.schema, ()) if r.target.kind == "TABLE"}
            missing += [f"table {quote(grant.schema, table)}" for table in grant.tables if table not in present]
    return missing


def _expand(grant: Grant, catalog: DatabaseCatalog) -> Iterator[tuple[Target, str, frozenset[str]]]:
    """Yield each object that the grant covers, with its owner and the privileges on it."""
    schema_owner = catalog.schema_owners.get(grant.schema)
    if schema_owner is None:
        return
    of_extension = grant.schema in catalog.extension_schemas
    may_create = _NONE if of_extension else grant.privileges & {"CREATE"}
    yield Target("SCHEMA", grant.schema), schema_owner, may_create | {"USAGE"}
    on_tables = grant.privileges - {"CREATE"}
    on_sequences = on_tables & _READ
    if "INSERT" in on_tables:
        on_sequences |= {"USAGE"}
    relations = catalog.relations.get(grant.schema, ())
    for target, owner, table, delegated in relations:
        table_name = target.name if target.kind == "TABLE" else table
        if grant.tables is None or table_name in grant.tables:
            privileges = on_tables if target.kind == "TABLE" else on_sequences
            if delegated is not None:
                privileges &= delegated | _READ
            if grant.protects_history and _is_history(target):
                privileges &= _READ
            yield target, owner, privileges
    if grant.tables is None:
        relation_owners = (relation.owner for relation in relations if relation.delegated is None)
        creators = {catalog.owner, schema_owner, *relation_owners}
        if of_extension:
            creators.remove(schema_owner)
        for creator in creators:
            if not creator.startswith("pg_"):
                yield Target("TABLES", grant.schema, creator), creator, on_tables
                yield Target("SEQUENCES", grant.schema, creator), creator, on_sequences


def _is_history(target: Target) -> bool:
    return target.kind == "TABLE" and _HISTORY_TABLE.fullmatch(target.name) is not None


def _statements(role: str, verb: str, privileges: str, kind: str, targets: list[Target]) -> Iterator[Change]:
    action = f"{verb} {privileges} ON {kind}"
    grantee = f"TO {quote(role)}" if verb == "GRANT" else f"FROM {quote(role)} CASCADE"
    if kind in ("TABLES", "SEQUENCES"):
        for target in targets:
            scope = f"FOR ROLE {quote(target.name)} IN SCHEMA {quote(target.schema)}"
            sql = f"ALTER DEFAULT PRIVILEGES {scope} {action} {grantee}"
            yield Change(sql, sql)
        return
    names = [quote(t.schema) if kind == "SCHEMA" else quote(t.schema, t.name) for t in targets]
    shown = ", ".join(names[:_MAX_SHOWN_NAMES])
    if len(names) > _MAX_SHOWN_NAMES:
        shown += f" and {len(names) - _MAX_SHOWN_NAMES} more"
    yield Change(f"{action} {', '.join(names)} {grantee}", f"{action} {shown} {grantee}")
