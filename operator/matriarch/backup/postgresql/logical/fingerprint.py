"""Fingerprint a database during a dump, and compare a restored database with that fingerprint.

The fingerprint consists of row counts, table hashes, sequence values and large objects. A table's hash has two halves,
each the sum modulo 2^64 of a 64-bit hash of every row's text. It is independent of row order and physical layout,
counts duplicates, and changes when a row is changed, missing or added. Generated columns are excluded, because they are
derived and not dumped.

There are two kinds of hash. One is computed from the lines of the dump stream (see row_checksum.py). The server
computes the other, for tables whose stream cannot be interpreted reliably. The session settings in server.py keep the
text form of every value the same before a dump and after a restore.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

import asyncpg

from matriarch.backup.postgresql.logical.row_checksum import RowChecksum
from matriarch.postgres.sql import quote, quote_list
from matriarch.repository.manifest_body import LargeObjects, Sequence, Table
from matriarch.sql import catalog
from matriarch.sql.rows import combine_hashes, hash_rows
from matriarch.sql.sequences import Position, SequenceFacts, read_positions, read_sequences
from matriarch.sql.server import Session
from matriarch.sql.user_objects import USER_RELATION

MAX_SINGLE_HASH_BYTES = 64 << 20
"""Size in bytes of the biggest large object that the server hashes in one piece.

Hashing needs several times that much memory. It fails at 512 MiB, where the text exceeds the maximum size of a value.
"""

PIECE_BYTES = 1 << 20
_TABLES_PER_LOCK = 100  # tables in one LOCK statement

# Regular expressions as SQL literals. Both also match an element of an array.
_BARE_NUMBER = "'(^|[{,])[0-9]+([,}]|$)'"
_LEADING_BLANK_LINE = r"""'^(\n|\{.*[{,]"\n)'"""

RESTORE_RECORDS = "matriarch.restores"
"""The table in the database `postgres` in which restores record their results."""

DUMPED_RELATION = f"""
    {USER_RELATION}
    AND NOT (pg_catalog.current_database() = 'postgres' AND n.nspname || '.' || c.relname = '{RESTORE_RECORDS}')
"""
"""SQL condition: pg_class row `c` in pg_namespace row `n` is part of a backup."""

# The types whose text a restore may not reproduce, with the arrays and domains that are made of them. For money, that
# includes ranges and composite types.
_UNSTABLE_TYPES = """
    WITH RECURSIVE parts (whole, part, is_simple) AS MATERIALIZED (
        SELECT oid, coalesce(nullif(typbasetype, 0), typelem), true FROM pg_type WHERE typbasetype <> 0 OR typelem <> 0
        UNION ALL SELECT rngtypid, rngsubtype, false FROM pg_range
        UNION ALL SELECT (SELECT nullif(reltype, 0) FROM pg_class WHERE oid = attrelid), atttypid, false
                  FROM pg_attribute WHERE atttypid >= 16384 OR atttypid = ANY ('{money,money[]}'::regtype[])
    ), unstable (kind, type) AS (
        SELECT CASE WHEN typname ~ '^reg' THEN 'naming' ELSE typname END, oid FROM pg_catalog.pg_type
        WHERE typnamespace = 'pg_catalog'::regnamespace AND typname ~ '^(money$|xml$|reg)'
        UNION
        SELECT kind, whole FROM unstable JOIN parts ON part = type AND (is_simple OR kind = 'money'))
    SELECT type, kind FROM unstable
"""
_ROOTS = f"SELECT c.oid, pg_partition_root(c.oid)::text FROM pg_class c WHERE {catalog.HASHED_ON_ENUM}"  # noqa: S608


@dataclass(frozen=True, kw_only=True)
class DumpedTable(catalog.Table):
    """A table whose rows a dump contains."""

    money: bool = False  # Has a column whose text depends on lc_monetary, so the server must hash the table.
    moves_within: str = ""  # The partition root, if a restore may route the rows to other partitions of it.
    naming: tuple[str, ...] = ()  # Columns of OID alias types such as regclass.
    xml: tuple[str, ...] = ()


async def find_tables(session: Session) -> list[DumpedTable]:
    """Return the tables whose rows pg_dump writes, sorted by name. Leaf partitions are listed individually."""
    kinds = {row[0]: row[1] for row in await session.fetch(_UNSTABLE_TYPES)}
    roots = {row[0]: row[1] for row in await session.fetch(_ROOTS)}

    def columns_of(kind: str, table: catalog.Table) -> tuple[str, ...]:
        return tuple(sorted(c.name for c in table.columns if kinds.get(c.type_oid) == kind and not c.generated))

    return [
        DumpedTable(
            **vars(table),
            money=any(kinds.get(column.type_oid) == "money" for column in table.columns),
            moves_within=roots.get(table.oid, ""),
            naming=columns_of("naming", table),
            xml=columns_of("xml", table),
        )
        for table in await catalog.read_tables(session, f"c.relkind = 'r' AND {DUMPED_RELATION}")
    ]


async def lock_tables(session: Session, tables: list[DumpedTable]) -> None:
    """Lock the tables in ACCESS SHARE mode until the transaction ends.

    TRUNCATE and table rewrites are not MVCC-safe, so they must not run between two reads of the same snapshot.
    """
    for start in range(0, len(tables), _TABLES_PER_LOCK):
        names = ", ".join(f"ONLY {t.identifier}" for t in tables[start : start + _TABLES_PER_LOCK])
        await session.execute(f"LOCK TABLE {names} IN ACCESS SHARE MODE")


async def count_rows(session: Session, table: DumpedTable) -> int:
    """Count the table's rows in the session's snapshot."""
    count: int = await session.fetchval(f"SELECT count(*) FROM ONLY {table.identifier}")  # noqa: S608 - quoted
    return count


async def sum_table(session: Session, expected: Table) -> Table:
    """Compute a table's row count and stream hash from COPY text, with the columns of `expected` in dump order."""
    checksum = RowChecksum()

    async def take(text: bytes) -> None:
        await asyncio.to_thread(checksum.update, text)

    if expected.columns:
        await session.copy_from_table(
            expected.name, schema_name=expected.schema, columns=list(expected.columns), output=take
        )
    else:  # COPY without a column list would copy all columns.
        rows = f"SELECT FROM ONLY {quote(expected.schema)}.{quote(expected.name)}"
        await session.copy_from_query(rows, output=take)
    return replace(expected, rows=checksum.rows, hash=checksum.digest())


async def find_dangling_oid_columns(session: Session, table: DumpedTable) -> tuple[str, ...]:
    """Return the OID alias columns, such as regclass, that refer to a dropped object.

    Such a value is dumped as a number. After a restore that OID may belong to another object, whose name is then shown.
    """
    return await _columns_matching(session, table, table.naming, _BARE_NUMBER)


async def find_lossy_xml_columns(session: Session, table: DumpedTable) -> tuple[str, ...]:
    """Return the xml columns that have a value whose output starts with a blank line.

    PostgreSQL omits a redundant XML declaration and one leading line break on output, so such a value gets shorter each
    time it is dumped and loaded.
    """
    return await _columns_matching(session, table, table.xml, _LEADING_BLANK_LINE)


async def _columns_matching(
    session: Session, table: DumpedTable, columns: tuple[str, ...], pattern: str
) -> tuple[str, ...]:
    """Return the columns in which the text of any value matches `pattern`."""
    if not columns:
        return ()
    # Use the type's output function. A cast to text could be a function of the type's owner, and would run as our role.
    texts = (f"pg_catalog.format('%s', {quote(column)})" for column in columns)
    tests = ", ".join(f"coalesce(bool_or({text} ~ {pattern}), false)" for text in texts)
    (row,) = await session.fetch(f"SELECT {tests} FROM ONLY {table.identifier}")  # noqa: S608 - quoted identifiers
    return tuple(column for column, matches in zip(columns, row, strict=True) if matches)


async def hash_table(session: Session, table: DumpedTable) -> Table:
    digest = await hash_rows(session, quote_list(table.sorted_columns), table.own_rows)
    return Table(schema=table.schema, name=table.name, rows=digest.rows, hash=digest.hash)


async def measure_table(session: Session, expected: Table, existing: DumpedTable) -> Table:
    """Compute the row count and hash of table `existing` with the method that was used for `expected`."""
    return await (hash_table(session, existing) if expected.columns is None else sum_table(session, expected))


async def find_sequences(session: Session, ignored: Callable[[str, str], bool]) -> dict[SequenceFacts, Position]:
    """Return the dumped sequences with their positions as of now."""
    sequences = await read_sequences(session, DUMPED_RELATION)
    return await read_positions(
        session, [sequence for sequence in sequences if not ignored(sequence.schema, sequence.name)]
    )


def sequence_ranges(first: dict[SequenceFacts, Position], last: dict[SequenceFacts, Position]) -> tuple[Sequence, ...]:
    """Combine the sequence values read before and after a dump into manifest entries."""
    ends = {sequence.oid: position for sequence, position in (*first.items(), *last.items())}
    return tuple(
        Sequence(
            schema=sequence.schema,
            name=sequence.name,
            increment=sequence.increment,
            first=start.value,
            first_called=start.is_called,
            last=ends[sequence.oid].value,
            last_called=ends[sequence.oid].is_called,
        )
        for sequence, start in first.items()
    )


@dataclass(frozen=True, slots=True)
class Difference:
    """A difference between a database and its manifest."""

    what: str
    detail: str
    extra_table: str | None = None
    """`schema.name`, if the difference is a table that the manifest does not list."""
    is_in_count: bool = False  # of a table's rows

    def __str__(self) -> str:
        return f"{self.what}: {self.detail}"


async def read_large_objects(session: Session) -> LargeObjects:
    """Count and hash the large objects. Hash in pieces only if one is big, as older releases cannot read that form."""
    count = await session.fetchval("SELECT count(*) FROM pg_catalog.pg_largeobject_metadata")
    if count == 0:
        return LargeObjects(count=0, hash=combine_hashes())
    try:
        async with session.transaction():  # Use a savepoint, so that a permission error does not abort the snapshot.
            big = await session.fetchval(
                "SELECT EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata "  # noqa: S608 - a number
                f"WHERE length(pg_catalog.lo_get(oid, {MAX_SINGLE_HASH_BYTES}, 1)) > 0)"
            )
            piece = PIECE_BYTES if big else None
            return LargeObjects(count=count, hash=await _hash_large_objects(session, piece), piece=piece)
    except asyncpg.InsufficientPrivilegeError:
        return LargeObjects(count=count, hash=None)


async def _hash_large_objects(session: Session, piece: int | None) -> str:
    """Hash all large objects, in pieces of `piece` bytes as in the manifest, or whole if it is None."""
    values = "oid, pg_catalog.lo_get(oid)"
    objects = "pg_catalog.pg_largeobject_metadata"
    if piece is not None:
        # An empty object has one piece too. Reading by offset fills holes, which a restore does not preserve.
        values = f"oid, at, pg_catalog.lo_get(oid, at, {piece})"
        objects = f"""(
            WITH RECURSIVE pieces(oid, at) AS (
                SELECT oid, 0::bigint FROM pg_catalog.pg_largeobject_metadata
                UNION ALL
                SELECT oid, at + {piece} FROM pieces WHERE length(pg_catalog.lo_get(oid, at + {piece}, 1)) > 0)
            TABLE pieces) pieces
        """  # noqa: S608 - a number
    return (await hash_rows(session, values, objects)).hash


async def _compare_large_objects(session: Session, expected: LargeObjects) -> list[Difference]:
    count = await session.fetchval("SELECT count(*) FROM pg_catalog.pg_largeobject_metadata")
    if count != expected.count:
        return [Difference("large objects", f"found {count}, but the backup has {expected.count}")]
    if count == 0 or expected.hash is None:
        return []
    try:
        async with session.transaction():
            actual = await _hash_large_objects(session, expected.piece)
    except asyncpg.InsufficientPrivilegeError:
        return []
    except (asyncpg.ProgramLimitExceededError, asyncpg.InternalServerError) as error:
        if isinstance(error, asyncpg.InternalServerError) and "invalid memory alloc request" not in str(error):
            raise
        actual = ""  # An object is too big to read whole, and the backup had none of that size.
    return [] if actual == expected.hash else [Difference("large objects", "their content differs from the backup")]


async def compare(
    session: Session,
    *,
    tables: tuple[Table, ...],
    sequences: tuple[Sequence, ...],
    large_objects: LargeObjects,
    measured_before: Mapping[tuple[str, str], Table] | None = None,
    exact: bool = True,
    ignored: Callable[[str, str], bool] = lambda *_: False,
    progress: Callable[[int], None] = lambda _: None,
) -> list[Difference]:
    """Return every difference between the database and the fingerprint of its dump.

    `measured_before` holds tables that were already measured in this database. With `exact`, a table that is not in the
    backup counts as a difference. `progress` receives the number of tables done. `ignored` selects, by schema and
    name, the relations that are not read.
    """
    differences: list[Difference] = []
    totals: dict[str, tuple[Table, Table]] = {}  # Partition root → (expected, actual) totals.
    existing = {(t.schema, t.name): t for t in await find_tables(session) if not ignored(t.schema, t.name)}
    for tables_done, expected in enumerate(tables, 1):
        table = existing.pop((expected.schema, expected.name), None)
        label = f"table {expected.schema}.{expected.name}"
        if table is None:
            differences.append(Difference(label, "is missing"))
            continue
        if missing := sorted(set(expected.columns or ()) - set(table.sorted_columns)):
            differences.append(Difference(label, f"has no column {missing[0]}"))
            continue
        measured = (measured_before or {}).get((expected.schema, expected.name))
        actual = measured or await measure_table(session, expected, table)
        root = table.moves_within
        if root in totals:
            expected_total, actual_total = totals[root]
            totals[root] = _combine_tables(expected_total, expected), _combine_tables(actual_total, actual)
        elif root:
            totals[root] = expected, actual
        else:
            differences += _compare_rows(label, expected, actual)
        progress(tables_done)
    for root, (expected, actual) in totals.items():
        differences += _compare_rows(f"partitioned table {root}", expected, actual)
    if exact:
        extra = (f"{t.schema}.{t.name}" for t in existing.values())
        differences += [Difference(f"table {name}", "is not in the backup", extra_table=name) for name in extra]
    positions = {
        (sequence.schema, sequence.name): position
        for sequence, position in (await find_sequences(session, ignored)).items()
    }
    differences += _compare_sequences(sequences, positions)
    differences += await _compare_large_objects(session, large_objects)
    return differences


def _combine_tables(first: Table, second: Table) -> Table:
    """Combine the row counts and hashes of two tables."""
    return replace(first, rows=first.rows + second.rows, hash=combine_hashes(first.hash, second.hash))


def _compare_rows(label: str, expected: Table, actual: Table) -> list[Difference]:
    if actual.rows != expected.rows:
        return [Difference(label, f"has {actual.rows} rows, but the backup has {expected.rows}", is_in_count=True)]
    if actual.hash != expected.hash:
        return [Difference(label, f"the content of its {expected.rows} rows differs from the backup")]
    return []


def _compare_sequences(sequences: tuple[Sequence, ...], actual: dict[tuple[str, str], Position]) -> list[Difference]:
    differences = []
    for sequence in sequences:
        label = f"sequence {sequence.schema}.{sequence.name}"
        if (sequence.schema, sequence.name) not in actual:
            differences.append(Difference(label, "is missing"))
            continue
        position = actual[sequence.schema, sequence.name]
        first = Position(sequence.first, sequence.first_called).progress(sequence.increment)
        last = Position(sequence.last, sequence.last_called).progress(sequence.increment)
        if first > last:  # The sequence was reset or wrapped around during the dump, so any value may be correct.
            continue
        if not first <= position.progress(sequence.increment) <= last:
            expected = f"a value between {sequence.first} and {sequence.last}"
            differences.append(Difference(label, f"is at {position.value}, but the backup has {expected}"))
    return differences
