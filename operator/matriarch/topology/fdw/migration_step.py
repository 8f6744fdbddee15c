"""Run the statements of one migration step inside a transaction on the coordinator.

A statement that changes the structure of sharded tables runs on their templates, which take the routers' names for
that time. The difference in the catalog is then applied to the routers and the buckets. Other statements run as they
are. Everything reaches the shards through postgres_fdw, so an error or a killed client rolls back all members.

A new table is an ordinary table, even if the spec lists it, until `distribution.py` shards it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.jobs.topology_spec import Topology
from matriarch.migrations.statements import Statement
from matriarch.postgres.sql import literal, quote
from matriarch.sql.sessions import Connection
from matriarch.sql.user_objects import USER_RELATION
from matriarch.topology.engine import Members, Obstacle
from matriarch.topology.fdw import bypasses, ddl, foreign_keys
from matriarch.topology.fdw import migration_rules as rules
from matriarch.topology.fdw.coordinator import Catalog
from matriarch.topology.fdw.dependencies import ObjectId
from matriarch.topology.fdw.installation import SCRATCH, TEMPLATES, bucket_schema
from matriarch.topology.fdw.migration_rules import UnsupportedError
from matriarch.topology.fdw.policies import enforce_policies
from matriarch.topology.fdw.shards import read_shard
from matriarch.topology.fdw.shared_objects import changes, read_shared_objects
from matriarch.topology.fdw.templates import Template, read_sharded, read_templates, read_unsharded

_DROP_CASCADE = r".*\bDROP\b.*(?<!DELETE)(?<!UPDATE) CASCADE\b"  # not the action of a foreign key
_RUNS_CODE = r"(DO|CALL|SELECT)\b"

# The sharded tables whose router has other columns than its template, or has gained an index or a check.
_CHANGED_ROUTERS = """
WITH definitions AS (
    SELECT attrelid, array_agg((attname, atttypid, atttypmod, attnotnull)::text ORDER BY attnum) AS columns
    FROM pg_attribute WHERE attnum > 0 AND NOT attisdropped GROUP BY attrelid
)
SELECT name FROM matriarch_fdw.tables
LEFT JOIN definitions router ON router.attrelid = to_regclass(format('%I.%I', schema, name))
LEFT JOIN definitions template ON template.attrelid = to_regclass(format('matriarch_templates.%I', name))
WHERE router.columns IS DISTINCT FROM template.columns
    OR EXISTS (SELECT FROM pg_index WHERE indrelid = router.attrelid)
    OR EXISTS (SELECT FROM pg_constraint WHERE conrelid = router.attrelid AND contype = 'c')
"""
_UNGUARDED = f"""
SELECT oid::regclass::text FROM pg_class c
WHERE relkind = 'r' AND {USER_RELATION} AND pg_has_role(relowner, 'USAGE')
    AND relnamespace::regnamespace::text !~ '^matriarch_(fdw|templates)$'
    AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = 'matriarch_guard')
"""  # noqa: S608 - made of constants


async def guard_reference_tables(session: Connection) -> None:
    for (table,) in await session.fetch(_UNGUARDED):
        await session.execute(ddl.create_guard(table, "co"))


async def shards_ahead(members: Members, catalog: Catalog, digest: str) -> list[str]:
    """Return the shards that committed this step in an earlier attempt, which the coordinator did not finish."""
    ahead = []
    for shard in (member for member in members.topology.members if member.name in catalog.servers):
        async with members.connect(shard, as_owner=True) as session:
            state = await read_shard(session)
        if state is not None and (state.version, state.digest) == (catalog.version + 1, digest):
            ahead.append(shard.name)
        elif state is None or state.version != catalog.version:
            raise rules.CannotResumeError(shard.name)
    return ahead


def _script_table(shard: str) -> str:
    """Return the foreign table through which an insert runs a script on the shard."""
    return quote(SCRATCH, f"matriarch_{shard}")


@dataclass
class StepTransaction:
    """Methods raise UnsupportedError or asyncpg's errors. The caller begins and ends the transaction."""

    session: Connection
    topology: Topology
    catalog: Catalog
    shards: Sequence[str]  # those that get the DDL
    templates: Mapping[str, Template] = field(default_factory=dict)
    is_sharing: bool = False  # The shards get no types and schemas before the first sharded table.
    _is_locked: bool = False
    _skipped_before: Sequence[Obstacle] = ()  # triggers that foreign keys' actions skipped even before this step

    async def start(self) -> None:
        self.templates = await read_templates(self.session)
        self._skipped_before = await self._skipped_triggers()
        self.is_sharing = bool(self.templates or await self.session.fetch("SELECT FROM matriarch_fdw.shared LIMIT 1"))
        for shard in self.shards:
            await self.session.execute(
                f"CREATE FOREIGN TABLE {_script_table(shard)} (search_path text, time_zone text, "
                f"script text) SERVER {quote(shard)} OPTIONS (schema_name 'matriarch_fdw', table_name 'execute')"
            )

    async def run(self, statement: Statement) -> None:
        """Run one statement on the coordinator, and pass on to the shards whatever concerns them."""
        tables = rules.mentioned(statement, self.templates)
        is_shared = statement.match(rules.SHARED)
        if tables or is_shared:
            await self.lock_routers()

        if self.templates and rules.changes_structure(statement):
            before = self.templates
            conversions = rules.conversions(statement, before)
            await self.change_templates(statement, tables)
            await self._share_new_types(before)
            await self.change_buckets(before, conversions)
            cascade = bool(statement.match(_DROP_CASCADE))
            for change in ddl.router_statements(before, self.templates, self.catalog.placement, cascade=cascade):
                await self.session.execute(change)
            return

        if self.is_sharing and (is_shared or statement.match(_RUNS_CODE)):
            await self._run_and_share(statement)
        else:
            await self.session.execute(statement.text)
        if self.templates:  # Definitions also change when a type or a function is renamed.
            self.templates = await read_templates(self.session)

    async def lock_routers(self) -> None:
        """A shard's snapshot begins with its first statement. A backfill would miss the rows written after that."""
        if self.templates and not self._is_locked:
            routers = ", ".join(t.router for t in self.templates.values())
            await self.session.execute(f"LOCK {routers} IN EXCLUSIVE MODE")
            self._is_locked = True

    async def _run_and_share(self, statement: Statement) -> None:
        before = await read_shared_objects(self.session)
        await self.session.execute(statement.text)
        after = await read_shared_objects(self.session)
        if not statement.match(rules.SHARED):
            for change in changes(before, after, [ObjectId("pg_class", t.id) for t in self.templates.values()]):
                await self.share(change)
        elif before.portable != after.portable or before.local == after.local:
            await self.share(statement.text)

    async def _share_new_types(self, before: ddl.Templates) -> None:
        """The shards lack a type that a superuser has created, or a DO block before 0.4.0."""
        old_types = {column.type for table in before.values() for column in table.columns}
        for table in self.templates.values():
            if any("." in column.type and column.type not in old_types for column in table.columns):
                shared_objects = await read_shared_objects(self.session)
                for required in shared_objects.required_by([ObjectId("pg_class", table.id)]):
                    await self.share(required.create())

    async def change_templates(self, statement: Statement, tables: Sequence[Template]) -> None:
        """Run the statement with the templates of these tables in place of their routers, and check the result."""
        session = self.session
        before = self.templates
        for table in tables:
            await session.execute(
                f"ALTER TABLE {table.router} SET SCHEMA {SCRATCH};"
                f"ALTER TABLE {quote(TEMPLATES, table.name)} SET SCHEMA {quote(table.schema)}"
            )

        postponed = bool(tables) and await self._checks_rows_against_template(statement)
        try:
            await session.execute(f"{statement.text}\nNOT VALID" if postponed else statement.text)
        except asyncpg.ForeignKeyViolationError as error:
            if not tables:
                raise
            raise UnsupportedError(
                "A foreign key from existing rows to a sharded table needs its own ALTER TABLE"
            ) from error

        # Swap the routers back. `has_its_name` is None if the statement has dropped the table.
        for table in tables:
            query = "SELECT oid IS NOT DISTINCT FROM to_regclass($2) FROM pg_class WHERE oid = $1"
            has_its_name = await session.fetchval(query, table.id, table.router)
            if has_its_name is None:
                await session.execute("DELETE FROM matriarch_fdw.tables WHERE name = $1", table.name)
            elif has_its_name:
                await session.execute(f"ALTER TABLE {table.router} SET SCHEMA {TEMPLATES}")
            else:
                raise UnsupportedError(f"Sharded table {table.name} cannot be renamed, only copied to a new table")
            await session.execute(f"ALTER TABLE {quote(SCRATCH, table.name)} SET SCHEMA {quote(table.schema)}")

        # Refuse what the shards cannot follow or enforce.
        self.templates = await read_templates(session)
        unsharded = await read_unsharded(session, self.topology.tables)
        if refused := list(rules.refusals(statement, before, self.templates)):
            raise UnsupportedError(". ".join(refused))
        if refused := list(rules.new_unenforced(before, self.templates, self.topology.tables, unsharded)):
            raise rules.SpecChangeNeededError(". ".join(refused))
        await foreign_keys.set_aside(session, self.topology, unsharded, validate_later=postponed)

    async def _checks_rows_against_template(self, statement: Statement) -> bool:
        """Return whether the statement adds a foreign key from an ordinary table to a template, which has no rows."""
        if (tables := rules.added_foreign_key(statement)) is None:
            return False
        query = """SELECT relkind = 'r' AND oid <> ALL($3) AND to_regclass($2)::oid = ANY($3)
                   FROM pg_class WHERE oid = to_regclass($1)"""
        return bool(await self.session.fetchval(query, *tables, [table.id for table in self.templates.values()]))

    async def change_buckets(self, before: ddl.Templates, conversions: ddl.Conversions) -> None:
        search_path = await self._search_path()
        for bucket, shard in self.catalog.placement.items():
            statements = ddl.bucket_statements(before, self.templates, bucket, len(self.catalog.placement), conversions)
            if statements and shard in self.shards:
                await self.send(shard, f"{bucket_schema(bucket)}, {search_path}", ";".join(statements))

    async def share(self, statement: str) -> None:
        """Run a statement on every shard, also on those that join later."""
        await self.lock_routers()
        search_path = await self._search_path()
        for shard in self.shards:
            await self.send(shard, search_path, statement)
        insert = "INSERT INTO matriarch_fdw.shared SELECT count(*) + 1, $1, $2 FROM matriarch_fdw.shared"
        await self.session.execute(insert, search_path, statement)

    async def _search_path(self) -> str:
        return ", ".join(map(quote, await self.session.fetchval("SELECT current_schemas(false)"))) or "pg_catalog"

    async def send(self, shard: str, search_path: str, script: str) -> None:
        insert = f"INSERT INTO {_script_table(shard)} VALUES ($1, current_setting('timezone'), $2)"  # noqa: S608
        try:
            await self.session.execute(insert, search_path, script)
        except (asyncpg.UndefinedFunctionError, asyncpg.UndefinedObjectError, asyncpg.UndefinedTableError) as error:
            raise UnsupportedError(
                f"On shard {shard}, {safe_error_text(error)}. In a sharded cluster, your functions, sequences and "
                "reference tables, and what a superuser creates, exist only on the coordinator"
            ) from error

    async def _skipped_triggers(self) -> list[Obstacle]:
        triggers = await bypasses.skipped_triggers(self.session, await read_sharded(self.session))
        return bypasses.not_accepted(triggers, self.topology)

    async def finish(self, digest: str) -> None:
        """Check for changes that bypassed the templates, guard new tables, and record the step on every member."""
        session = self.session
        await session.execute("SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL ROLE TO DEFAULT")
        if bypassed := await session.fetchval(_CHANGED_ROUTERS):
            raise UnsupportedError(
                f"Sharded table {bypassed} was changed indirectly, such as by a DO block or CASCADE. The shards follow "
                "only plain statements about tables and indexes"
            )
        obstacles = await self._skipped_triggers()
        if skipped := [obstacle.message for obstacle in obstacles if obstacle not in self._skipped_before]:
            raise rules.SpecChangeNeededError(". ".join(skipped))
        await guard_reference_tables(session)
        await enforce_policies(session)

        shared = await session.fetchval("SELECT count(*) FROM matriarch_fdw.shared")
        values = f"({self.catalog.version + 1}, {literal(digest)}, {shared})"
        record = f"UPDATE matriarch_fdw.state SET (version, digest, shared) = {values}"  # noqa: S608
        await session.execute(record)
        for shard in self.shards:
            await self.send(shard, "pg_catalog", f"SET CONSTRAINTS ALL IMMEDIATE; {record}")
            await session.execute(f"DROP FOREIGN TABLE {_script_table(shard)}")
