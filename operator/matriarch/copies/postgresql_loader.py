"""Load a dump as a copy: with one owner, no new roles, and nothing that reaches other servers or runs by itself."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import asyncpg

from matriarch.backup.postgresql.owner.entries import DumpStatement, identifiers
from matriarch.backup.postgresql.owner.loader import SchemaLoader
from matriarch.backup.postgresql.owner.plan import RestoreScope
from matriarch.decide.database.audit import TRIGGERS as AUDIT_TRIGGERS
from matriarch.online_import.catalog import GUARD as IMPORT_GUARD
from matriarch.postgres.managed_objects import AUDIT_OWNER
from matriarch.postgres.sql import quote
from matriarch.sql.application import adopt_sql
from matriarch.sql.server import Session

SCHEDULERS = {"pg_cron": "cron", "pgagent": "pgagent", "pglogical": "pglogical"}
"""The extensions that a copy omits, with their schemas."""

_NAME = r'(?:"(?:[^"]|"")+"|[^\s".,;()]+)'
_OWNER = re.compile(rf"(ALTER .* OWNER TO ){_NAME};", re.DOTALL)
_POLICY = re.compile(
    rf"(CREATE POLICY {_NAME} ON {_NAME}\.{_NAME}(?: AS \w+)?(?: FOR \w+)? TO )({_NAME}(?:, {_NAME})*)(.*)", re.DOTALL
)
_PARTITIONED_KEY = re.compile(rf"ALTER TABLE ({_NAME}\.{_NAME})\s+ADD CONSTRAINT {_NAME} (FOREIGN KEY .*)", re.DOTALL)
_OUR_GRANTEE = re.compile(r" (TO|FROM|FOR ROLE) matriarch_")


@dataclass(frozen=True, slots=True)
class CopyRoles:
    owner: str  # of everything in the copy
    existing: Collection[str]


class CopyLoader(SchemaLoader):
    """With `for_scrub`, tables are created unlogged. `postgresql_scrub.py` explains why, and makes them logged."""

    def __init__(
        self, session: Session, scope: RestoreScope, *, roles: CopyRoles, for_scrub: bool, **more: Any
    ) -> None:
        super().__init__(session, scope, **{**more, "missing_roles": ()})
        self._roles = roles
        self._for_scrub = for_scrub
        self._audit_schemas: set[str | None] = set()
        self._protected_views: list[str] = []
        self.stand_in_keys: dict[str, str] = {}
        """The foreign keys that exist only during the scrub, each with the statement that adds the real one."""
        self.settings = self._settings
        self.without_rows: set[tuple[str, str]] = set()
        """The tables that are empty, whatever the backup has."""
        self.unlogged_in_source: list[str] = []

    async def copy(self, schema: str, table: str, columns: Sequence[str] | None, rows: Iterator[bytes]) -> None:
        if schema not in self._scope.schemas or (schema, table) in self.without_rows:
            return
        if (await self._relation(schema, table)).is_materialized_view:  # See dump/protected_views.py.
            self._protected_views.append(quote(schema, table))
        else:
            await super().copy(schema, table, columns, rows)

    async def finish(self, more: Sequence[str]) -> list[str]:
        in_order = "SELECT oid::regclass::text FROM pg_class WHERE oid IN (SELECT to_regclass(unnest($1::text[])))"
        views = await self._session.fetch(f"{in_order} ORDER BY oid", self._protected_views)
        as_application = adopt_sql(self.settings.for_rows() | {"row_security": "on"})
        return await super().finish([*more, as_application, *(f"REFRESH MATERIALIZED VIEW {v}" for (v,) in views)])

    async def _execute(self, statement: DumpStatement) -> None:
        entry = statement.entry
        sql = statement.sql
        if entry.kind == "SCHEMA" and entry.owner == AUDIT_OWNER:
            self._audit_schemas.add(entry.schema)
        is_setting = sql.startswith(("SET ", "SELECT pg_catalog.set_config", "\\"))
        if is_setting or (entry.schema is not None and entry.schema not in self._scope.schemas):
            await super()._execute(statement)
        elif self._is_omitted(statement):
            pass
        elif owner := _OWNER.fullmatch(sql):
            if entry.schema or entry.kind.startswith("BLOB"):
                sql = owner[1].replace("ALTER FOREIGN ", "ALTER ", 1) + quote(self._roles.owner)
                await self._submit(replace(statement, sql=sql), partial(self._attempt, sql))
        elif entry.kind == "COMMENT" and entry.schema:  # Its subject may be postponed or omitted.
            self._last.append(statement)
        elif self._for_scrub and (key := _PARTITIONED_KEY.fullmatch(sql)):
            await self._add_stand_in_keys(key[1], key[2], sql)
        elif rewritten := self._rewrite(statement):
            await super()._execute(replace(statement, sql=rewritten))

    def _is_omitted(self, statement: DumpStatement) -> bool:
        entry = statement.entry
        if entry.kind.startswith(("PUBLICATION", "SUBSCRIPTION")) or (
            entry.kind == "EXTENSION" and entry.name in SCHEDULERS
        ):
            self._notes["A copy has no scheduled jobs or replication, so it omits"].append(str(entry))
            return True
        if entry.kind == "TRIGGER":
            return entry.name.rpartition(" ")[2] in (*AUDIT_TRIGGERS, IMPORT_GUARD)
        if entry.kind == "EVENT TRIGGER":
            return entry.name.startswith("matriarch_")
        if entry.schema in self._audit_schemas and (entry.kind == "FUNCTION" or entry.name.startswith("FUNCTION ")):
            return True
        return entry.kind.endswith("ACL") and bool(_OUR_GRANTEE.search(statement.outline))

    def _rewrite(self, statement: DumpStatement) -> str | None:
        entry = statement.entry
        sql = statement.sql
        table = (entry.schema or "", entry.name)
        if policy := _POLICY.fullmatch(sql):
            named = identifiers(policy[2])
            roles = {role for role in named if role in self._roles.existing}
            roles |= {self._roles.owner} if {entry.owner, *self.settings.owners}.intersection(named) else set()
            if not roles:
                self._notes["These policies were omitted, because their roles do not exist"].append(entry.name)
                return None
            return policy[1] + ", ".join(map(quote, sorted(roles))) + policy[3]
        if sql.startswith("ALTER FOREIGN TABLE "):
            return None
        if sql.startswith("CREATE FOREIGN TABLE "):  # Writes to it, the scrub's too, would reach the other server.
            self._notes["These foreign tables are empty ordinary tables in the copy"].append(".".join(table))
            self.without_rows.add(table)
            sql = sql.replace("FOREIGN ", "", 1).rpartition("\nSERVER ")[0]
        if sql.startswith("CREATE UNLOGGED TABLE "):
            self.unlogged_in_source.append(quote(*table))
        elif self._for_scrub and sql.startswith("CREATE TABLE ") and " PARTITION BY " not in statement.outline:
            if entry.owner == AUDIT_OWNER:
                self.without_rows.add(table)
            return sql.replace("CREATE", "CREATE UNLOGGED", 1)
        return sql

    async def _add_stand_in_keys(self, table: str, definition: str, real_key: str) -> None:
        """A partitioned table is always logged, so it cannot refer to an unlogged one. Its partitions can."""
        await self._flush()
        leaves = "SELECT relid::text FROM pg_partition_tree($1::text::regclass) WHERE isleaf"
        for (leaf,) in await self._session.fetch(leaves, table):
            name = f"matriarch_scrub_{len(self.stand_in_keys)}"
            self.stand_in_keys[name] = real_key
            await self._session.execute(f"ALTER TABLE {leaf} ADD CONSTRAINT {name} {definition}")

    async def _attempt(self, sql: str) -> asyncpg.PostgresError | None:
        error = await super()._attempt(sql)
        is_grant = sql.startswith(("GRANT ", "REVOKE ", "ALTER DEFAULT PRIVILEGES "))
        is_missing = isinstance(error, asyncpg.UndefinedObjectError | asyncpg.UndefinedTableError)
        return None if sql.startswith("COMMENT ") or (is_grant and is_missing) else error
