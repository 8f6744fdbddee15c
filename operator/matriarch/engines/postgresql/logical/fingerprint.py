"""What a dump saw, in numbers that a restored database must show again: rows, hashes, sequences, large objects.

A table's hash is the sum over its rows, modulo 2^64 in each half, of 64-bit hashes of the row's text. It does not
depend on the order of rows or on how they lie on disk, counts duplicates, and changes with every changed, missing or
added row. Generated columns are left out, since they are derived and not dumped. There are two kinds: of the lines of
the dump's own stream (rowsum), and of what the server hashes by itself, for tables whose stream is not understood.

The session's settings (see server) fix all text forms: they are the same before a dump and after a restore.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

import asyncpg

from matriarch.engines.postgresql.logical.row_checksum import RowChecksum
from matriarch.engines.postgresql.server import Session
from matriarch.repository.manifest_body import LargeObjects, Sequence, Table

_MOD = 1 << 64
# Seeds of the two halves; hashtextextended is the function of hash partitioning and therefore stable over versions.
_HALVES = "sum(pg_catalog.hashtextextended(t, 0)), sum(pg_catalog.hashtextextended(t, 7046029254386353131))"

LARGEST_WHOLE = 64 << 20
"""Bytes of a large object that the server hashes in one piece. It needs several times as much memory for that, and
fails at 512 MiB, whose text would be longer than a value may be."""

PIECE = 1 << 20

_OURS = """
    n.nspname NOT IN ('pg_catalog', 'information_schema') AND n.nspname !~ '^pg_(toast|temp)'
    AND c.relpersistence <> 't'
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.classid = 'pg_catalog.pg_class'::regclass
                    AND d.objid = c.oid AND d.deptype = 'e')
"""


LEAVES_CHANGE = """
    EXISTS (SELECT FROM pg_catalog.pg_partition_ancestors(c.oid) a
            JOIN pg_catalog.pg_partitioned_table p ON p.partrelid = a.relid
            WHERE p.partstrat = 'h' AND EXISTS (
                SELECT FROM pg_catalog.pg_opclass o WHERE o.oid = ANY (p.partclass::oid[]) AND o.opcname = 'enum_ops'))
"""
"""Of pg_class c: a leaf by the hash of an enum. Such hashes depend on OIDs, so a restore may put rows elsewhere."""


@dataclass(frozen=True, slots=True)
class DumpedTable:
    """A table that a dump holds rows of."""

    schema: str
    name: str
    columns: tuple[str, ...]  # by name
    unlogged: bool
    money: bool = False  # a column's text depends on lc_monetary, so the server hashes it
    moves_within: str = ""  # the root, where a restore may put rows into other leaves of it
    naming: tuple[str, ...] = ()  # columns of regclass and the like
    xml: tuple[str, ...] = ()

    @property
    def identifier(self) -> str:
        return f"{quote(self.schema)}.{quote(self.name)}"


def quote(name: str) -> str:
    """An SQL identifier, always quoted."""
    return '"' + name.replace('"', '""') + '"'


def literal(text: str) -> str:
    """An SQL string, safe whatever standard_conforming_strings says."""
    quoted = "'" + text.replace("'", "''") + "'"
    return " E" + quoted.replace("\\", "\\\\") if "\\" in text else quoted


async def find_tables(session: Session) -> list[DumpedTable]:
    """Every table whose rows pg_dump writes; leaves of partitioned ones each for themselves. Sorted by name."""
    rows = await session.fetch(f"""
        WITH RECURSIVE money(type) AS (
            SELECT 'pg_catalog.money'::regtype::oid
            UNION
            SELECT t.oid FROM money m JOIN pg_catalog.pg_type t
            ON t.typelem = m.type OR t.typbasetype = m.type
            OR EXISTS (SELECT FROM pg_catalog.pg_range r WHERE m.type = r.rngsubtype AND t.oid IN (r.rngtypid))
            OR EXISTS (SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = t.typrelid AND a.atttypid = m.type
                       AND t.typrelid <> 0 AND NOT a.attisdropped)),
        naming(type) AS (
            SELECT oid FROM pg_catalog.pg_type WHERE typnamespace = 'pg_catalog'::regnamespace AND typname IN
                ('regclass', 'regcollation', 'regconfig', 'regdictionary', 'regnamespace', 'regoper', 'regoperator',
                 'regproc', 'regprocedure', 'regrole', 'regtype')
            UNION
            SELECT t.oid FROM naming m JOIN pg_catalog.pg_type t ON t.typelem = m.type OR t.typbasetype = m.type),
        xml(type) AS (
            SELECT 'pg_catalog.xml'::regtype::oid
            UNION
            SELECT t.oid FROM xml m JOIN pg_catalog.pg_type t ON t.typelem = m.type OR t.typbasetype = m.type)
        SELECT n.nspname AS schema, c.relname AS name, c.relpersistence = 'u' AS unlogged,
               array(SELECT a.attname::text FROM pg_catalog.pg_attribute a JOIN naming m ON m.type = a.atttypid
                     WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
                     ORDER BY a.attname COLLATE "C") AS naming,
               array(SELECT a.attname::text FROM pg_catalog.pg_attribute a JOIN xml m ON m.type = a.atttypid
                     WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
                     ORDER BY a.attname COLLATE "C") AS xml,
               EXISTS (SELECT FROM pg_catalog.pg_attribute a JOIN money m ON m.type = a.atttypid
                       WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped) AS money,
               CASE WHEN c.relispartition AND {LEAVES_CHANGE} THEN pg_catalog.pg_partition_root(c.oid)::text ELSE ''
                   END AS root,
               array(SELECT a.attname::text FROM pg_catalog.pg_attribute a
                     WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
                     ORDER BY a.attname COLLATE "C") AS columns
        FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        WHERE c.relkind = 'r' AND {_OURS}
        ORDER BY n.nspname COLLATE "C", c.relname COLLATE "C"
    """)  # noqa: S608 - made of constants
    return [
        DumpedTable(
            r["schema"],
            r["name"],
            tuple(r["columns"]),
            r["unlogged"],
            r["money"],
            r["root"],
            tuple(r["naming"]),
            tuple(r["xml"]),
        )
        for r in rows
    ]


async def lock_tables(session: Session, tables: list[DumpedTable]) -> None:
    """ACCESS SHARE until the end: TRUNCATE and rewrites ignore snapshots and must not fall between two readers."""
    for start in range(0, len(tables), 100):
        names = ", ".join(f"ONLY {t.identifier}" for t in tables[start : start + 100])
        await session.execute(f"LOCK TABLE {names} IN ACCESS SHARE MODE")


async def count_rows(session: Session, table: DumpedTable) -> int:
    """As the session's snapshot has them."""
    count: int = await session.fetchval(f"SELECT count(*) FROM ONLY {table.identifier}")  # noqa: S608 - quoted
    return count


async def sum_table(session: Session, wanted: Table) -> Table:
    """Rows and sum as `wanted` has them from a dump's stream: COPY's text, with the columns in the dump's order."""
    found = RowChecksum()

    async def take(text: bytes) -> None:
        await asyncio.to_thread(found.update, text)

    if wanted.columns:
        await session.copy_from_table(wanted.name, schema_name=wanted.schema, columns=list(wanted.columns), output=take)
    else:  # COPY with no columns is one of all
        rows = f"SELECT FROM ONLY {quote(wanted.schema)}.{quote(wanted.name)}"
        await session.copy_from_query(rows, output=take)
    return replace(wanted, rows=found.rows, hash=found.digest())


async def nameless(session: Session, table: DumpedTable) -> tuple[str, ...]:
    """Columns of regclass and the like with an OID that nothing has any more. It is dumped as the number that it is;
    where that is loaded something else may have it, whose name is shown then."""
    if not table.naming:
        return ()
    # By the type's own output: a cast to text may be a function of whoever made the type, and would run as us.
    texts = (f"pg_catalog.format('%s', {quote(c)})" for c in table.naming)
    found = ", ".join(f"coalesce(bool_or({text} ~ '(^|[{{,])[0-9]+([,}}]|$)'), false)" for text in texts)
    (row,) = await session.fetch(f"SELECT {found} FROM ONLY {table.identifier}")  # noqa: S608 - quoted identifiers
    return tuple(column for column, has_one in zip(table.naming, row, strict=True) if has_one)


async def shortened(session: Session, table: DumpedTable) -> tuple[str, ...]:
    """Columns with xml that is written with a blank line first. PostgreSQL leaves out a declaration that says nothing,
    and a line break: again each time that what it wrote is loaded."""
    if not table.xml:
        return ()
    blank = r"""'^(\n|\{.*[{,]"\n)'"""  # the second in an array
    found = ", ".join(f"coalesce(bool_or(pg_catalog.format('%s', {quote(c)}) ~ {blank}), false)" for c in table.xml)
    (row,) = await session.fetch(f"SELECT {found} FROM ONLY {table.identifier}")  # noqa: S608 - quoted identifiers
    return tuple(column for column, has_one in zip(table.xml, row, strict=True) if has_one)


async def hash_table(session: Session, table: DumpedTable) -> Table:
    columns = ", ".join(quote(c) for c in table.columns)
    text = f"SELECT ROW({columns})::text AS t FROM ONLY {table.identifier}"  # noqa: S608 - quoted identifiers
    (row,) = await session.fetch(f"SELECT count(*), {_HALVES} FROM ({text}) AS rows")  # noqa: S608 - as above
    return Table(schema=table.schema, name=table.name, rows=row[0], hash=_digest(row[1], row[2]))


async def measured(session: Session, wanted: Table, there: DumpedTable) -> Table:
    """Rows and hash of `there`, taken in the way in which those of `wanted` were."""
    return await (hash_table(session, there) if wanted.columns is None else sum_table(session, wanted))


def _digest(low: int | None, high: int | None) -> str:
    return f"{int(low or 0) % _MOD:016x}{int(high or 0) % _MOD:016x}"


async def read_sequences(session: Session) -> dict[tuple[str, str], tuple[int, int, bool]]:
    """(schema, name) → (increment, last value, called), as they stand at this moment: sequences know no snapshot."""
    rows = await session.fetch(f"""
        SELECT n.nspname AS schema, c.relname AS name, s.seqincrement AS increment
        FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_catalog.pg_sequence s ON s.seqrelid = c.oid
        WHERE c.relkind = 'S' AND {_OURS}
          AND NOT (c.relpersistence = 'u' AND pg_catalog.pg_is_in_recovery()) -- a standby has nothing of those
    """)  # noqa: S608 - made of constants
    found: dict[tuple[str, str], tuple[int, int, bool]] = {}
    for start in range(0, len(rows), 200):
        some = rows[start : start + 200]
        values = await session.fetch(
            " UNION ALL ".join(
                f"SELECT {i} AS i, last_value, is_called FROM {quote(r['schema'])}.{quote(r['name'])}"  # noqa: S608 - quoted
                for i, r in enumerate(some)
            )
        )
        for value in values:
            r = some[value["i"]]
            found[r["schema"], r["name"]] = (r["increment"], value["last_value"], value["is_called"])
    return found


def between(
    first: dict[tuple[str, str], tuple[int, int, bool]], last: dict[tuple[str, str], tuple[int, int, bool]]
) -> tuple[Sequence, ...]:
    """Two readings of the same sequences, around a dump."""
    return tuple(
        Sequence(
            schema=schema,
            name=name,
            increment=increment,
            first=value,
            first_called=called,
            last=last.get((schema, name), (increment, value, called))[1],
            last_called=last.get((schema, name), (increment, value, called))[2],
        )
        for (schema, name), (increment, value, called) in sorted(first.items())
    )


@dataclass(frozen=True, slots=True)
class Difference:
    """One thing that is not as the manifest says."""

    what: str
    detail: str
    extra_table: str | None = None
    """`schema.name`, if the difference is a table that the manifest does not list."""

    def __str__(self) -> str:
        return f"{self.what}: {self.detail}"


async def read_large_objects(session: Session) -> LargeObjects:
    """In pieces only where one is big: older programs don't know these hashes."""
    count = await session.fetchval("SELECT count(*) FROM pg_catalog.pg_largeobject_metadata")
    if count == 0:
        return LargeObjects(count=0, hash=_digest(0, 0))
    try:
        async with session.transaction():  # a savepoint: a refusal must not end the snapshot
            big = await session.fetchval(
                "SELECT EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata "  # noqa: S608 - a number
                f"WHERE length(pg_catalog.lo_get(oid, {LARGEST_WHOLE}, 1)) > 0)"
            )
            piece = PIECE if big else None
            return LargeObjects(count=count, hash=await _hash_large_objects(session, piece), piece=piece)
    except asyncpg.InsufficientPrivilegeError:
        return LargeObjects(count=count, hash=None)


async def _hash_large_objects(session: Session, piece: int | None) -> str:
    """`piece`: as in the manifest."""
    objects = "SELECT ROW(oid, pg_catalog.lo_get(oid))::text AS t FROM pg_catalog.pg_largeobject_metadata"
    if piece is not None:
        # An empty object has a piece, too. Reading by offset fills holes, which a restore does not leave.
        objects = f"""
            WITH RECURSIVE pieces(oid, at) AS (
                SELECT oid, 0::bigint FROM pg_catalog.pg_largeobject_metadata
                UNION ALL
                SELECT oid, at + {piece} FROM pieces WHERE length(pg_catalog.lo_get(oid, at + {piece}, 1)) > 0)
            SELECT ROW(oid, at, pg_catalog.lo_get(oid, at, {piece}))::text AS t FROM pieces
        """  # noqa: S608 - a number
    (row,) = await session.fetch(f"SELECT {_HALVES} FROM ({objects}) AS objects")  # noqa: S608 - constants
    return _digest(row[0], row[1])


async def _compare_large_objects(session: Session, wanted: LargeObjects) -> list[Difference]:
    count = await session.fetchval("SELECT count(*) FROM pg_catalog.pg_largeobject_metadata")
    if count != wanted.count:
        return [Difference("large objects", f"are {count}, in the backup {wanted.count}")]
    if count == 0 or wanted.hash is None:
        return []
    try:
        async with session.transaction():
            found = await _hash_large_objects(session, wanted.piece)
    except asyncpg.InsufficientPrivilegeError:
        return []
    except (asyncpg.ProgramLimitExceededError, asyncpg.InternalServerError) as error:
        if isinstance(error, asyncpg.InternalServerError) and "invalid memory alloc request" not in str(error):
            raise
        found = ""  # one is too big to be read whole, and the backup had none like that
    return [] if found == wanted.hash else [Difference("large objects", "have other content than in the backup")]


async def compare(
    session: Session,
    *,
    tables: tuple[Table, ...],
    sequences: tuple[Sequence, ...],
    large_objects: LargeObjects,
    measured_before: Mapping[tuple[str, str], Table] | None = None,
    exact: bool = True,
    progress: Callable[[int], None] = lambda _: None,
) -> list[Difference]:
    """Everything in which the database differs from what was dumped; empty when nothing does.

    `measured_before`: tables as they are there, where that is known.
    `exact`: also that there is no table more. `progress` gets the number of tables done.
    """
    differences: list[Difference] = []
    totals: dict[str, tuple[Table, Table]] = {}  # of a root: wanted, actual
    found = {(t.schema, t.name): t for t in await find_tables(session)}
    for done, wanted in enumerate(tables, 1):
        table = found.pop((wanted.schema, wanted.name), None)
        label = f"table {wanted.schema}.{wanted.name}"
        if table is None:
            differences.append(Difference(label, "is missing"))
            continue
        if missing := sorted(set(wanted.columns or ()) - set(table.columns)):
            differences.append(Difference(label, f"has no column {missing[0]}"))
            continue
        actual = (measured_before or {}).get((wanted.schema, wanted.name)) or await measured(session, wanted, table)
        if root := table.moves_within:
            so_far = totals.get(root)
            totals[root] = (_both(so_far[0], wanted), _both(so_far[1], actual)) if so_far else (wanted, actual)
        else:
            differences += _compare_rows(label, wanted, actual)
        progress(done)
    for root, (wanted, actual) in totals.items():
        differences += _compare_rows(f"partitioned table {root}", wanted, actual)
    if exact:
        extra = (f"{t.schema}.{t.name}" for t in found.values())
        differences += [Difference(f"table {name}", "is not in the backup", extra_table=name) for name in extra]
    differences += _compare_sequences(sequences, await read_sequences(session))
    differences += await _compare_large_objects(session, large_objects)
    return differences


def _both(one: Table, other: Table) -> Table:
    """Rows and hash of the two together."""
    low, high = (sum(int(t.hash[half], 16) for t in (one, other)) for half in (slice(16), slice(16, 32)))
    return replace(one, rows=one.rows + other.rows, hash=_digest(low, high))


def _compare_rows(label: str, wanted: Table, actual: Table) -> list[Difference]:
    if actual.rows != wanted.rows:
        return [Difference(label, f"has {actual.rows} rows, the backup {wanted.rows}")]
    if actual.hash != wanted.hash:
        return [Difference(label, f"has other content in its {wanted.rows} rows than the backup")]
    return []


def _compare_sequences(
    wanted: tuple[Sequence, ...], actual: dict[tuple[str, str], tuple[int, int, bool]]
) -> list[Difference]:
    differences = []
    for sequence in wanted:
        label = f"sequence {sequence.schema}.{sequence.name}"
        if (sequence.schema, sequence.name) not in actual:
            differences.append(Difference(label, "is missing"))
            continue
        _, value, called = actual[sequence.schema, sequence.name]
        sign = 1 if sequence.increment > 0 else -1
        first = (sign * sequence.first, sequence.first_called)
        last = (sign * sequence.last, sequence.last_called)
        if first > last:  # it was set back or began again during the dump: any value may be right
            continue
        if not first <= (sign * value, called) <= last:
            differences.append(
                Difference(label, f"stands at {value}, in the backup between {sequence.first} and {sequence.last}")
            )
    return differences
