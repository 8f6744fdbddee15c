# ruff: noqa: S608 - names are quoted by PostgreSQL, and other values by `literal`
"""Write the rows that a transaction changed to files, and account for every other relation that it wrote.

Both snapshots read only the blocks that the transaction wrote. A row version that just one of them sees is its work.
Old and new versions are paired by the WAL's update records, so a row keeps its identity when its key changes.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.managed_objects import AUDIT_OWNER
from matriarch.postgres.sql import literal
from matriarch.sql.rows import row_hash
from matriarch.sql.server import Session
from matriarch.undo import catalog
from matriarch.undo.catalog import Column, Relation, cannot_undo
from matriarch.undo.footprint import BlockSet, Footprint
from matriarch.undo.snapshots import Snapshots


@dataclass(frozen=True, slots=True)
class WrittenLeaf:
    """A plain table or a partition, as it was at the commit."""

    relation: Relation
    key: list[str]  # Only a span can have a table without one, and only to reinsert rows.
    file_number: int
    blocks: BlockSet


@dataclass(frozen=True, slots=True)
class SpanColumns:
    old: list[str]  # the live names of the fields in each old row
    new: list[str]
    reverted: set[str]  # in updated rows
    was_emptied: bool  # The span truncated or dropped the table, or a partition.


@dataclass(frozen=True, slots=True)
class TableDifference:
    root: Relation
    columns: list[Column]
    leaves: list[WrittenLeaf]
    file: Path
    """COPY text: an ID that is unique across tables, the old and new leaf's OID, the new TID, and the two rows."""
    span: SpanColumns | None = None


_MAX_LISTED = 8  # names in a message
_AS_SPAN = " To refill tables or columns, use --all with --table, and that time as --since and --until."
# OIDs below 16384 are built in. Shared catalogs have the database 0, and are in the tablespace 1664 (pg_global).
_WRITTEN = """
    SELECT oid, relkind::text, relname, oid::regclass::text AS name, oid < 16384 AS is_catalog,
           pg_get_userbyid(relowner) AS owner
    FROM pg_class WHERE oid = pg_filenode_relation(CASE $1::oid WHEN 0 THEN 1664 ELSE 0 END, $2)
"""
_INVISIBLE = """
    SELECT oid::regclass::text FROM pg_class WHERE relkind = 'f' OR relkind = 'r' AND relpersistence = 'u' ORDER BY 1
"""
# Statistics and undo's own marker are not schema. A dependency never changes without the object that it describes.
_IGNORED_CATALOGS = ("pg_statistic", "pg_statistic_ext_data", "pg_replication_origin", "pg_depend", "pg_shdepend")
_OF_TABLE = "(SELECT relname FROM pg_class c WHERE c.oid = t.{} AND relpersistence <> 't')"
_IN_SCHEMA = "(SELECT t.{} FROM pg_namespace n WHERE n.oid = t.{} AND nspname !~ '^pg_(toast_)?temp_')"
_OBJECT_NAMES = {  # What a catalog's row describes, or NULL for a temporary object.
    "pg_class": _OF_TABLE.format("oid"),
    "pg_attribute": _OF_TABLE.format("attrelid"),
    "pg_attrdef": _OF_TABLE.format("adrelid"),
    "pg_index": _OF_TABLE.format("indrelid"),
    "pg_sequence": _OF_TABLE.format("seqrelid"),
    "pg_trigger": _OF_TABLE.format("tgrelid"),
    "pg_rewrite": _OF_TABLE.format("ev_class"),
    "pg_constraint": _IN_SCHEMA.format("conname", "connamespace"),
    "pg_type": _IN_SCHEMA.format("typname", "typnamespace"),
    "pg_proc": _IN_SCHEMA.format("proname", "pronamespace"),
    "pg_namespace": _IN_SCHEMA.format("nspname", "oid"),
}
# Planning a query can call the functions in a table's indexes, so no superuser reads the tables.
READER = """
    CREATE ROLE matriarch_undo_reader BYPASSRLS IN ROLE pg_read_all_data;
    CREATE SCHEMA matriarch_undo_reader;
    CREATE FUNCTION matriarch_undo_reader.versions(text) RETURNS TABLE (file oid, rel oid, at tid, key text, body text)
        LANGUAGE plpgsql SECURITY DEFINER SET enable_seqscan = off AS 'BEGIN RETURN QUERY EXECUTE $1; END';
    ALTER FUNCTION matriarch_undo_reader.versions OWNER TO matriarch_undo_reader;
    SET enable_nestloop = off
"""
_LINKS = "CREATE TEMP TABLE links (n bigint GENERATED ALWAYS AS IDENTITY (CACHE 10000), file oid, old tid, new tid)"
# Maps the address (file, at) of each updated row version to that of the next one. A move to another partition is two
# consecutive links, of which each has only one address.
_SUCCESSORS = """
    CREATE TEMP TABLE successors AS
        SELECT file, old AS at, file AS next_file, new AS next_at FROM links
        WHERE file IN ({files}) AND num_nulls(old, new) = 0
        UNION ALL
        SELECT file, old, lead(file) OVER (ORDER BY n), lead(new) OVER (ORDER BY n) FROM links
        WHERE file IN ({files}) AND num_nulls(old, new) = 1;
    CREATE INDEX ON successors (at, file);
    ANALYZE successors (at), before (at), after (at)
"""
# The changed rows, in the format of `TableDifference.file`.
#   old, new  the row versions that only the snapshot before, or only the one after, can see
#   chain     each version from before, with every later version of that row
#   pairs     the chains that end in a visible version, numbered
# Other rows are matched by key, so a row that was deleted and inserted again with the same key counts as updated.
_PAIRS = """
    WITH RECURSIVE
    old AS (SELECT * FROM before b WHERE NOT EXISTS (SELECT FROM after a WHERE (a.file, a.at) = (b.file, b.at))),
    new AS (SELECT * FROM after a WHERE NOT EXISTS (SELECT FROM before b WHERE (a.file, a.at) = (b.file, b.at))),
    chain AS (
        SELECT file, at, next_file, next_at FROM successors JOIN before USING (file, at)
        UNION ALL
        SELECT c.file, c.at, s.next_file, s.next_at FROM chain c,
            LATERAL (SELECT * FROM successors s WHERE (s.file, s.at) = (c.next_file, c.next_at) OFFSET 0) s),
    pairs AS (SELECT row_number() OVER () AS pair, c.*
              FROM chain c JOIN after a ON (a.file, a.at) = (next_file, next_at))
    SELECT {first_id} + row_number() OVER (), o.rel, n.rel, n.at, o.body, n.body
    FROM (SELECT rel, body, coalesce(pair::text, rel::text || key) AS same FROM old LEFT JOIN pairs USING (file, at)) o
    FULL JOIN (SELECT rel, new.at, body, coalesce(pair::text, rel::text || key) AS same
               FROM new LEFT JOIN pairs ON (new.file, new.at) = (next_file, next_at)) n USING (same)
    WHERE (o.rel, o.body) IS DISTINCT FROM (n.rel, n.body)
"""


async def write_difference(
    snapshots: Snapshots, footprint: Footprint, skip_tables: Collection[str], folder: Path
) -> tuple[list[TableDifference], list[str]]:
    """Return the changed tables, and warnings about what is not undone. Raises Refused (CannotUndo)."""
    after = snapshots.after
    leaves, warnings = await _classify(snapshots, footprint, skip_tables)
    if invisible := [name for (name,) in await after.fetch(_INVISIBLE)]:
        warnings.append(
            f"The WAL omits unlogged and foreign tables, so any changes to {_abbreviate(invisible)} remain."
        )

    await after.execute(f"{READER}; {_LINKS}")
    # Files pass through this process, because the server may run as another user.
    await after.copy_to_table("links", columns=["file", "old", "new"], source=footprint.links)
    # An open transaction notices new catalog entries, such as that function, only when it takes a new lock.
    await snapshots.before.execute("LOCK pg_roles IN ACCESS SHARE MODE")

    tables = []
    rows = 0
    for oid in dict.fromkeys(leaf.relation.root for leaf in leaves):
        root = await catalog.read_relation(after, oid)
        columns = await catalog.read_columns(after, oid)
        root_leaves = [leaf for leaf in leaves if leaf.relation.root == oid]
        table = TableDifference(root, columns, root_leaves, folder / f"rows-{oid}")
        if count := await _write_rows(snapshots, table, footprint.commit.xid, rows):
            tables.append(table)
            rows += count
    return tables, warnings


async def _classify(
    snapshots: Snapshots, footprint: Footprint, skip_tables: Collection[str]
) -> tuple[list[WrittenLeaf], list[str]]:
    """Return the written tables that can be reverted, and warnings about other relations. Raises Refused."""
    after = snapshots.after
    leaves = []
    warnings = []
    problems = []
    altered = set[str]()
    unmatched = set(skip_tables)
    for (database, file), blocks in footprint.blocks.items():
        row = await after.fetchrow(_WRITTEN, database, file)
        if row is None:
            problems.append(f"it wrote to the unknown relation with file number {file}")
        elif row["name"].startswith("pg_largeobject") and row["is_catalog"]:
            problems.append("it changed large objects")
        elif row["relkind"] == "t" or row["name"] in _IGNORED_CATALOGS:
            continue  # A TOAST value changes only together with its row.
        elif row["is_catalog"]:
            old = await _digests(snapshots.before, row["name"], blocks)
            new = await _digests(after, row["name"], blocks)
            altered |= {name for name, _ in old ^ new}
        elif row["relkind"] == "m":
            warnings.append(f"The materialized view {row['name']} is not reverted. Refresh it afterwards.")
        elif row["owner"] == AUDIT_OWNER:
            warnings.append(f"The audit trail {row['name']} keeps its entries.")
        else:
            relation = await catalog.read_relation(after, row["oid"])
            root = await catalog.read_relation(after, relation.root)
            keys = [index for index in await catalog.read_unique_indexes(after, relation.oid) if index.identifies_rows]
            if skipped := _spellings(root.name).intersection(skip_tables):
                unmatched -= skipped
                warnings.append(f"The changes to {root.name} remain, as requested.")
            elif hypertable := await hypertable_of(after, relation):
                problems.append(f"it changed the hypertable data in {hypertable}")
            elif not keys:
                problems.append(f"{root.name} has no primary key or NOT NULL unique index (--skip-table leaves it out)")
            else:
                leaves.append(WrittenLeaf(relation, keys[0].expressions, file, blocks))

    if altered:
        problems.insert(0, f"it changed the schema or truncated a table ({_abbreviate(sorted(altered))})")
    if problems:
        causes = _abbreviate(list(dict.fromkeys(problems)), "; ")
        advice = _AS_SPAN if altered else ""
        raise cannot_undo(
            f"Transaction {footprint.xid}, committed at {footprint.commit.time.isoformat()}, cannot be undone: "
            f"{causes}.{advice}"
        )
    if unmatched:
        raise Refused(f"--skip-table: the transaction changed no table {min(unmatched)}.", reason=Reason.BAD_SPEC)
    return leaves, list(dict.fromkeys(warnings))


async def hypertable_of(session: Session, relation: Relation) -> str | None:
    """Return the hypertable of a chunk, or the table's own name if it is another part of TimescaleDB."""
    if await session.fetchval("SELECT EXISTS (SELECT FROM pg_extension WHERE extname = 'timescaledb')"):
        query = """SELECT name FROM pg_inherits, _timescaledb_catalog.hypertable,
                   format('%I.%I', schema_name, table_name) name
                   WHERE $1 IN (inhrelid, inhparent) AND inhparent = to_regclass(name)"""
        if name := await session.fetchval(query, relation.oid):
            return str(name)
    return relation.name if relation.schema.startswith("_timescaledb") else None


def _abbreviate(names: list[str], separator: str = ", ") -> str:
    more = f" and {len(names) - _MAX_LISTED} more" if len(names) > _MAX_LISTED else ""
    return separator.join(names[:_MAX_LISTED]) + more


def _spellings(table: str) -> set[str]:
    """Return a table's name with and without `public.`, and each of those without quotes."""
    quoted = {table, table.removeprefix("public.")}
    return quoted | {name.replace('"', "") for name in quoted}


def in_blocks(select: str, table: str, blocks: BlockSet) -> str:
    """Return a query for `select` over these blocks of a table `t`, with one TID range scan for each range."""
    return f"""
        SELECT found.* FROM unnest('{blocks.multirange()}'::int8multirange) r (blocks), LATERAL (
            SELECT {select} FROM ONLY {table} t WHERE t.ctid >= format('(%s,0)', lower(r.blocks))::tid
                                                  AND t.ctid < format('(%s,0)', upper(r.blocks))::tid OFFSET 0) found"""


async def _digests(session: Session, name: str, blocks: BlockSet) -> set[tuple[str, int]]:
    """Return a digest for each permanent object in these blocks of a catalog."""
    rows = in_blocks(f"{_OBJECT_NAMES.get(name, literal(name))} AS name, {row_hash('t.*')} AS hash", name, blocks)
    query = f"SELECT name, sum(hash) FROM ({rows}) WHERE name IS NOT NULL GROUP BY name"
    return {(row[0], row[1]) for row in await session.fetch(query)}


async def _write_rows(snapshots: Snapshots, table: TableDifference, xid: int, first_id: int) -> int:
    """Write the table's changed rows to its file, with IDs after `first_id`. Return their number."""

    def versions(is_candidate: str) -> str:
        """Select every visible row version, but the values of only those that the transaction may have written."""

        def as_text(names: list[str]) -> str:
            values = ", ".join(f"t.{name}" for name in names)
            return f"CASE WHEN {is_candidate} THEN ROW({values})::text END"

        body = as_text([column.name for column in table.columns])
        query = " UNION ALL ".join(
            in_blocks(
                f"{leaf.file_number}::oid, t.tableoid, t.ctid, {as_text(leaf.key)} AS key, {body} AS body",
                leaf.relation.name,
                leaf.blocks,
            )
            for leaf in table.leaves
        )
        return f"SELECT * FROM matriarch_undo_reader.versions({literal(query)})"

    after = snapshots.after
    old = versions("t.xmax <> 0")
    new = versions(f"age(t.xmin) <= age('{xid}'::xid)")
    await snapshots.before.copy_from_query(old, output=table.file, format="binary")
    await after.execute(f"CREATE TEMP TABLE after AS {new}; CREATE TEMP TABLE before (LIKE after)")
    await after.copy_to_table("before", source=table.file, format="binary")
    await after.execute(_SUCCESSORS.format(files=", ".join(f"{leaf.file_number}::oid" for leaf in table.leaves)))
    status = await after.copy_from_query(_PAIRS.format(first_id=first_id), output=table.file)
    await after.execute("DROP TABLE before, after, successors")
    return int(status.split()[-1])
