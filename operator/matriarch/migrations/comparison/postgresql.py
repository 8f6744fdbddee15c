"""Read the tables of a PostgreSQL copy for the comparison."""
# ruff: noqa: S608 - only quoted names are interpolated

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass

import apsw
import asyncpg

from matriarch.migrations.comparison.constraints import Constraint, unique_index
from matriarch.migrations.comparison.conversions import DIGEST_MARK, PREFIX_LENGTH
from matriarch.migrations.comparison.state import ColumnState, TableState
from matriarch.migrations.drivers.base import Table
from matriarch.postgres.session_settings import TEXT_OUTPUT
from matriarch.postgres.sql import quote
from matriarch.sql import catalog
from matriarch.sql.keys import UniqueKey, primary_key, read_keys
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.rows import text_hash, value_text
from matriarch.sql.sequences import SequenceUse, read_positions, read_sequence_uses
from matriarch.sql.server import Session

_VALUES_PER_FETCH = 20_000
_SETTINGS = """
    SET LOCAL row_security = off; SET LOCAL statement_timeout = 0; SET LOCAL synchronize_seqscans = off;
    SET LOCAL enable_indexonlyscan = off; SET LOCAL idle_in_transaction_session_timeout = 0; SET LOCAL search_path = '';
""" + "".join(f"SET LOCAL {name} = '{value}';" for name, value in TEXT_OUTPUT.items())
# Each write changes a counter or a file of the table or its children. TimescaleDB keeps compressed rows elsewhere.
_WRITES = """
    WITH RECURSIVE tree (root, oid) AS (
        SELECT oid, oid FROM unnest($1::oid[]) oid
        UNION SELECT root, inhrelid FROM pg_inherits JOIN tree ON inhparent = oid)
    SELECT root, coalesce(sum(inserted) FILTER (WHERE oid = root OR relispartition), 0)::bigint AS inserted,
           CASE WHEN current_setting('track_counts')::boolean
                     AND bool_and(relnamespace::regnamespace::text !~ '^_timescaledb')
                THEN array_agg((relfilenode, inserted, updated, deleted) ORDER BY oid)::text END AS version
    FROM tree JOIN pg_class USING (oid), LATERAL (
        SELECT pg_stat_get_tuples_inserted(oid) + pg_stat_get_xact_tuples_inserted(oid) AS inserted,
               pg_stat_get_tuples_updated(oid) + pg_stat_get_xact_tuples_updated(oid) AS updated,
               pg_stat_get_tuples_deleted(oid) + pg_stat_get_xact_tuples_deleted(oid) AS deleted) counts
    GROUP BY root
"""
_READABLE = """
    SELECT oid FROM pg_class
    WHERE oid = ANY ($1) AND has_table_privilege(oid, 'SELECT') AND has_schema_privilege(relnamespace, 'USAGE')
"""
_DROPPED_FIELDS = """
    SELECT unnest(ARRAY[t.oid, typarray]) FROM pg_type t JOIN pg_attribute ON attrelid = typrelid WHERE attisdropped
"""
_STATE = """
    SELECT c.oid,
           ARRAY(SELECT tgname::text FROM pg_trigger WHERE tgrelid = c.oid AND NOT tgisinternal
                                                       AND tgname !~ '^matriarch_') AS triggers,
           ARRAY(SELECT enumlabel::text FROM pg_attribute JOIN pg_enum e ON enumtypid = atttypid
                 WHERE attrelid = c.oid ORDER BY e.oid) AS labels,
           ARRAY(SELECT (i.relname::text,
                         (SELECT string_agg(pg_get_indexdef(i.oid, n, true), ',')
                          FROM generate_series(1, indnkeyatts) n),
                         coalesce(pg_get_expr(indpred, c.oid), ''))
                 FROM pg_index JOIN pg_class i ON i.oid = indexrelid
                 WHERE indrelid = c.oid AND (indisunique OR indisexclusion) AND indisvalid) AS unique_indexes,
           ARRAY(SELECT (CASE contype WHEN 'f' THEN 'foreign key' ELSE 'check' END, conname::text,
                         coalesce((SELECT relname::text FROM pg_class WHERE oid = confrelid), ''),
                         ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY(conkey)))
                 FROM pg_constraint WHERE conrelid = c.oid AND contype IN ('f', 'c') AND conparentid = 0) AS constraints
    FROM pg_class c WHERE c.oid = ANY ($1)
"""


@dataclass(frozen=True, slots=True)
class _Counter:
    column: str = ""
    last_id: int | None = None  # None if the role may not read the sequence


class PostgresValueReader:
    def __init__(
        self,
        session: Session,
        tables: Sequence[Table],
        translate_errors: Callable[[], contextlib.AbstractContextManager[None]],
    ) -> None:
        self._session = session
        self._tables = tables
        self._translate_errors = translate_errors

    async def encoding(self) -> str:
        return "UTF-8"

    async def read_states(self) -> list[TableState]:
        with self._translate_errors():
            tables = await catalog.read_tables_by_oid(self._session, (table.id or 0 for table in self._tables))
            keys = await read_keys(self._session, tables)
            uses = await read_sequence_uses(self._session, tables)
            dropped = Counter(oid for (oid,) in await self._session.fetch(_DROPPED_FIELDS))
            states = {row["oid"]: row for row in await self._session.fetch(_STATE, list(tables))}
            writes = {row["root"]: row for row in await self._session.fetch(_WRITES, list(tables))}
            counters = await self._read_counters(uses)
        return [
            self._state(table, primary_key(keys[oid]), counters.get(oid, _Counter()), dropped, states[oid], writes[oid])
            for oid, table in tables.items()
        ]

    async def _read_counters(self, uses: Mapping[int, Sequence[SequenceUse]]) -> dict[int, _Counter]:
        """Return the first ascending integer sequence of each table that has one."""
        chosen = {}
        for oid, of_table in uses.items():
            if ascending := [use for use in of_table if use.is_integer and use.sequence.increment > 0]:
                chosen[oid] = ascending[0]
        sequences = {use.sequence.oid: use.sequence for use in chosen.values()}
        readable = [sequences[oid] for (oid,) in await self._session.fetch(_READABLE, list(sequences))]
        last_ids = {
            sequence.oid: position.value if position.is_called else position.value - 1
            for sequence, position in (await read_positions(self._session, readable)).items()
        }
        return {oid: _Counter(use.column, last_ids.get(use.sequence.oid)) for oid, use in chosen.items()}

    @staticmethod
    def _state(
        table: catalog.Table,
        key: UniqueKey | None,
        counter: _Counter,
        dropped: Counter[int],
        state: asyncpg.Record,
        writes: asyncpg.Record,
    ) -> TableState:
        key_columns = key.columns if key else []
        names = [column.name for column in table.columns]
        constraints = [
            Constraint(kind, label, frozenset(used), parent=parent.lower())
            for kind, label, parent, used in state["constraints"]
        ]
        for label, keys, predicate in sorted(state["unique_indexes"]):
            constraints.append(unique_index(label, keys, predicate, names, "postgresql"))
        return TableState(
            label=table.label,
            sql_name=table.identifier,
            id=table.oid,
            columns=tuple(
                ColumnState(
                    column.name,
                    column.number,
                    column.type,
                    column.name in key_columns,
                    f"{column.type_oid} {dropped[column.type_oid]}",
                )
                for column in table.columns
                if not column.generated
            ),
            version=writes["version"] and f"{writes['version']} {state['labels']}",
            inserted=writes["inserted"],
            storage=table.oid,
            triggers=dict.fromkeys(state["triggers"], ""),
            counter=counter.last_id,
            counter_column=counter.column,
            is_partitioned=table.partitioned,
            is_partition=table.root != table.oid,
            constraints=tuple(constraints),
        )

    async def highest_id(self, table: TableState) -> int:
        highest = None
        query = f"SELECT max({quote(table.counter_column)}) FROM {table.sql_name}"
        with self._translate_errors():
            async with self._reading(table.id):
                highest = await self._session.fetchval(query)
        return highest or 0

    async def export(self, table: TableState, scratch: apsw.Connection, into: str) -> bool:
        texts = ", ".join(f"{value_text(quote(column.name))} AS c{index}" for index, column in enumerate(table.columns))
        values = [_abbreviated(f"c{index}") for index in range(len(table.columns))]
        query = f"SELECT {', '.join(values)} FROM (SELECT {texts} FROM {table.sql_name} OFFSET 0) texts"
        placeholders = ", ".join("?" * len(values))
        insert = f"INSERT INTO {into} VALUES ({placeholders})"
        complete = False
        with self._translate_errors(), scratch:
            async with self._reading(table.id):
                await self._session.execute(f"DECLARE exported NO SCROLL CURSOR FOR {query}")
                while rows := await self._session.fetch(f"FETCH {_VALUES_PER_FETCH // len(values)} exported"):
                    scratch.executemany(insert, map(tuple, rows))
                await self._session.execute("CLOSE exported")
                complete = True
        return complete

    @contextlib.asynccontextmanager
    async def _reading(self, oid: int | None) -> AsyncIterator[None]:
        """Read all rows in a fixed format. The block ends early if the role may not do that."""
        with contextlib.suppress(asyncpg.InsufficientPrivilegeError, asyncpg.FeatureNotSupportedError):
            async with self._session.transaction(), all_rows_visible(self._session, [oid or 0]):
                await self._session.execute(_SETTINGS)
                yield


def _abbreviated(text: str) -> str:
    """Return SQL that replaces a long text with its prefix, its length and its hash."""
    digest = f"left({text}, {PREFIX_LENGTH}) || '{DIGEST_MARK}' || length({text}) || ':' || {text_hash(text)}"
    return f"CASE WHEN length({text}) <= {2 * PREFIX_LENGTH} THEN {text} ELSE {digest} END"
