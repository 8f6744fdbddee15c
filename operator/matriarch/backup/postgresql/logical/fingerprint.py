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
from matriarch.sql.rows import combine_hashes, hash_rows
from matriarch.sql.server import Session

LARGEST_WHOLE = 64 << 20
"""Size in bytes of the biggest large object that the server hashes in one piece.

Hashing needs several times that much memory. It fails at 512 MiB, where the text exceeds the maximum size of a value.
"""

PIECE = 1 << 20

RESTORE_RECORDS = "matriarch.restores"
"""The table in the database `postgres` in which restores record their results."""

USER_RELATION = f"""
    n.nspname NOT IN ('pg_catalog', 'information_schema') AND n.nspname !~ '^pg_(toast|temp)'
    AND c.relpersistence <> 't'
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.classid = 'pg_catalog.pg_class'::regclass
                    AND d.objid = c.oid AND d.deptype = 'e')
    AND NOT (pg_catalog.current_database() = 'postgres' AND n.nspname || '.' || c.relname = '{RESTORE_RECORDS}')
"""
"""SQL condition: pg_class row `c` in pg_namespace row `n` belongs to a user."""


LEAVES_CHANGE = """
    EXISTS (SELECT FROM pg_catalog.pg_partition_ancestors(c.oid) a
            JOIN pg_catalog.pg_partitioned_table p ON p.partrelid = a.relid
            WHERE p.partstrat = 'h' AND EXISTS (
                SELECT FROM pg_catalog.pg_opclass o WHERE o.oid = ANY (p.partclass::oid[]) AND o.opcname = 'enum_ops'))
"""
"""SQL condition: pg_class row `c` is a partition of a table that is hash-partitioned on an enum.

Enum hashes depend on OIDs, so a restore may route its rows to other partitions.
"""


@dataclass(frozen=True, slots=True)
class DumpedTable:
    """A table whose rows a dump contains."""

    schema: str
    name: str
    columns: tuple[str, ...]  # Sorted by name.
    unlogged: bool
    money: bool = False  # Has a column whose text depends on lc_monetary, so the server must hash the table.
    moves_within: str = ""  # The partition root, if a restore may route the rows to other partitions of it.
    naming: tuple[str, ...] = ()  # Columns of OID alias types such as regclass.
    xml: tuple[str, ...] = ()

    @property
    def identifier(self) -> str:
        return f"{quote(self.schema)}.{quote(self.name)}"


async def find_tables(session: Session) -> list[DumpedTable]:
    """Return the tables whose rows pg_dump writes, sorted by name. Leaf partitions are listed individually."""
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
        WHERE c.relkind = 'r' AND {USER_RELATION}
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
    """Lock the tables in ACCESS SHARE mode until the transaction ends.

    TRUNCATE and table rewrites are not MVCC-safe, so they must not run between two reads of the same snapshot.
    """
    for start in range(0, len(tables), 100):
        names = ", ".join(f"ONLY {t.identifier}" for t in tables[start : start + 100])
        await session.execute(f"LOCK TABLE {names} IN ACCESS SHARE MODE")


async def count_rows(session: Session, table: DumpedTable) -> int:
    """Count the table's rows in the session's snapshot."""
    count: int = await session.fetchval(f"SELECT count(*) FROM ONLY {table.identifier}")  # noqa: S608 - quoted
    return count


async def sum_table(session: Session, wanted: Table) -> Table:
    """Compute a table's row count and stream hash from COPY text, with the columns of `wanted` in the dump's order."""
    found = RowChecksum()

    async def take(text: bytes) -> None:
        await asyncio.to_thread(found.update, text)

    if wanted.columns:
        await session.copy_from_table(wanted.name, schema_name=wanted.schema, columns=list(wanted.columns), output=take)
    else:  # COPY without a column list would copy all columns.
        rows = f"SELECT FROM ONLY {quote(wanted.schema)}.{quote(wanted.name)}"
        await session.copy_from_query(rows, output=take)
    return replace(wanted, rows=found.rows, hash=found.digest())


async def find_dangling_oid_columns(session: Session, table: DumpedTable) -> tuple[str, ...]:
    """Return the OID alias columns, such as regclass, that refer to a dropped object.

    Such a value is dumped as a number. After a restore that OID may belong to another object, whose name is then shown.
    """
    if not table.naming:
        return ()
    # Use the type's output function. A cast to text could be a function of the type's owner, and would run as our role.
    texts = (f"pg_catalog.format('%s', {quote(c)})" for c in table.naming)
    found = ", ".join(f"coalesce(bool_or({text} ~ '(^|[{{,])[0-9]+([,}}]|$)'), false)" for text in texts)
    (row,) = await session.fetch(f"SELECT {found} FROM ONLY {table.identifier}")  # noqa: S608 - quoted identifiers
    return tuple(column for column, has_one in zip(table.naming, row, strict=True) if has_one)


async def find_lossy_xml_columns(session: Session, table: DumpedTable) -> tuple[str, ...]:
    """Return the xml columns that have a value whose output starts with a blank line.

    PostgreSQL omits a redundant XML declaration and one leading line break on output, so such a value gets shorter each
    time it is dumped and loaded.
    """
    if not table.xml:
        return ()
    blank = r"""'^(\n|\{.*[{,]"\n)'"""  # The second alternative matches an array element.
    found = ", ".join(f"coalesce(bool_or(pg_catalog.format('%s', {quote(c)}) ~ {blank}), false)" for c in table.xml)
    (row,) = await session.fetch(f"SELECT {found} FROM ONLY {table.identifier}")  # noqa: S608 - quoted identifiers
    return tuple(column for column, has_one in zip(table.xml, row, strict=True) if has_one)


async def hash_table(session: Session, table: DumpedTable) -> Table:
    digest = await hash_rows(session, quote_list(table.columns), f"ONLY {table.identifier}")
    return Table(schema=table.schema, name=table.name, rows=digest.rows, hash=digest.hash)


async def measure_table(session: Session, wanted: Table, there: DumpedTable) -> Table:
    """Compute the row count and hash of table `there` with the method that was used for `wanted`."""
    return await (hash_table(session, there) if wanted.columns is None else sum_table(session, wanted))


async def read_sequences(
    session: Session, ignored: Callable[[str, str], bool] = lambda *_: False
) -> dict[tuple[str, str], tuple[int, int, bool]]:
    """Return (schema, name) → (increment, last_value, is_called) as of now. Sequences ignore snapshots."""
    rows = await session.fetch(f"""
        SELECT n.nspname AS schema, c.relname AS name, s.seqincrement AS increment
        FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_catalog.pg_sequence s ON s.seqrelid = c.oid
        WHERE c.relkind = 'S' AND {USER_RELATION}
          AND NOT (c.relpersistence = 'u' AND pg_catalog.pg_is_in_recovery()) -- a standby has nothing of those
    """)  # noqa: S608 - made of constants
    rows = [r for r in rows if not ignored(r["schema"], r["name"])]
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


def sequence_ranges(
    first: dict[tuple[str, str], tuple[int, int, bool]], last: dict[tuple[str, str], tuple[int, int, bool]]
) -> tuple[Sequence, ...]:
    """Combine the sequence values read before and after a dump into manifest entries."""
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
    """A difference between a database and its manifest."""

    what: str
    detail: str
    extra_table: str | None = None
    """`schema.name`, if the difference is a table that the manifest does not list."""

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
                f"WHERE length(pg_catalog.lo_get(oid, {LARGEST_WHOLE}, 1)) > 0)"
            )
            piece = PIECE if big else None
            return LargeObjects(count=count, hash=await _hash_large_objects(session, piece), piece=piece)
    except asyncpg.InsufficientPrivilegeError:
        return LargeObjects(count=count, hash=None)


async def _hash_large_objects(session: Session, piece: int | None) -> str:
    """Hash all large objects, in pieces of `piece` bytes as in the manifest, or whole if it is None."""
    values, objects = "oid, pg_catalog.lo_get(oid)", "pg_catalog.pg_largeobject_metadata"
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


async def _compare_large_objects(session: Session, wanted: LargeObjects) -> list[Difference]:
    count = await session.fetchval("SELECT count(*) FROM pg_catalog.pg_largeobject_metadata")
    if count != wanted.count:
        return [Difference("large objects", f"found {count}, but the backup has {wanted.count}")]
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
        found = ""  # An object is too big to read whole, and the backup had none of that size.
    return [] if found == wanted.hash else [Difference("large objects", "their content differs from the backup")]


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
    found = {(t.schema, t.name): t for t in await find_tables(session) if not ignored(t.schema, t.name)}
    for done, wanted in enumerate(tables, 1):
        table = found.pop((wanted.schema, wanted.name), None)
        label = f"table {wanted.schema}.{wanted.name}"
        if table is None:
            differences.append(Difference(label, "is missing"))
            continue
        if missing := sorted(set(wanted.columns or ()) - set(table.columns)):
            differences.append(Difference(label, f"has no column {missing[0]}"))
            continue
        actual = (measured_before or {}).get((wanted.schema, wanted.name)) or await measure_table(
            session, wanted, table
        )
        if root := table.moves_within:
            so_far = totals.get(root)
            totals[root] = (
                (_combine_tables(so_far[0], wanted), _combine_tables(so_far[1], actual)) if so_far else (wanted, actual)
            )
        else:
            differences += _compare_rows(label, wanted, actual)
        progress(done)
    for root, (wanted, actual) in totals.items():
        differences += _compare_rows(f"partitioned table {root}", wanted, actual)
    if exact:
        extra = (f"{t.schema}.{t.name}" for t in found.values())
        differences += [Difference(f"table {name}", "is not in the backup", extra_table=name) for name in extra]
    differences += _compare_sequences(sequences, await read_sequences(session, ignored))
    differences += await _compare_large_objects(session, large_objects)
    return differences


def _combine_tables(one: Table, other: Table) -> Table:
    """Combine the row counts and hashes of two tables."""
    return replace(one, rows=one.rows + other.rows, hash=combine_hashes(one.hash, other.hash))


def _compare_rows(label: str, wanted: Table, actual: Table) -> list[Difference]:
    if actual.rows != wanted.rows:
        return [Difference(label, f"has {actual.rows} rows, but the backup has {wanted.rows}")]
    if actual.hash != wanted.hash:
        return [Difference(label, f"the content of its {wanted.rows} rows differs from the backup")]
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
        if first > last:  # The sequence was reset or wrapped around during the dump, so any value may be correct.
            continue
        if not first <= (sign * value, called) <= last:
            differences.append(
                Difference(
                    label, f"is at {value}, but the backup has a value between {sequence.first} and {sequence.last}"
                )
            )
    return differences
