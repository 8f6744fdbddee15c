"""Dump one database with several sessions that share one snapshot.

    pg_dump --section=pre-data --section=data     into the backup's SQL, without the rows of large tables
    COPY … TO STDOUT        `jobs` at a time      each table, or range of its pages, into its own object
    pg_dump --section=post-data --format=custom   an archive, for pg_restore to build indexes in parallel

As in `sql_dump.py`, all sessions start at once. Otherwise one could queue for a lock behind a client that is waiting
for a lock held by another of them.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from concurrent.futures import Future
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

from matriarch.backup.postgresql.dump.copy_reader import CopyReader, Sink, copy
from matriarch.backup.postgresql.dump.directory_objects import Parts
from matriarch.backup.postgresql.dump.large_tables import LargeTable
from matriarch.backup.postgresql.dump.sql_dump import DumpSource, SqlDump
from matriarch.backup.postgresql.logical.row_checksum import RowChecksum
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.postgres.sql import quote
from matriarch.repository.manifest_body import Part
from matriarch.sql.server import Session


def split_pages(pages: int, size: int, range_bytes: int) -> tuple[tuple[int, int | None], ...]:
    """Split a table into (first, end) page ranges of about `range_bytes` bytes. `size` includes its TOAST data.

    The last range is open-ended, so the ranges cover every page even if `pages` is out of date.
    """
    count = max(1, min(pages, -(-size // range_bytes)))
    edges = [pages * n // count for n in range(count)]
    return tuple(zip(edges, [*edges[1:], None], strict=True))


MAX_TABLES = 1000  # Maximum number of tables with their own objects. pg_dump runs a separate query to look up each one.
RANGE_BYTES = 512 << 20  # Approximate bytes on disk per object.


@dataclass(frozen=True, slots=True)
class PageRange:
    """The pages of a table from `first` up to, but excluding, `end`. The default is the whole table."""

    of: LargeTable
    size: int
    first: int = 0
    end: int | None = None

    @property
    def statement(self) -> str:
        if self.first == 0 and self.end is None:
            return f"COPY {self.of.head} TO STDOUT"
        columns = ", ".join(map(quote, self.of.columns))
        until = "" if self.end is None else f" AND ctid < '({self.end},0)'"
        rows = f"SELECT {columns} FROM ONLY {self.of.table.identifier} WHERE ctid >= '({self.first},0)'"  # noqa: S608
        return f"COPY ({rows}{until}) TO STDOUT"


async def plan_page_ranges(session: Session, large_tables: Sequence[LargeTable]) -> list[PageRange]:
    """Split the tables into page ranges, largest first. Rows stay on their pages while the session holds its locks."""
    rows = await session.fetch(
        _SIZES,
        [large_table.table.schema for large_table in large_tables],
        [large_table.table.name for large_table in large_tables],
    )
    sizes = {(r["schema"], r["name"]): (r["pages"], r["size"]) for r in rows}
    ranges = []
    for large_table in large_tables:
        pages, size = sizes[large_table.key]
        pieces = split_pages(pages, size, RANGE_BYTES)
        ranges += [PageRange(large_table, size // len(pieces), first, end) for first, end in pieces]
    return sorted(ranges, key=lambda page_range: -page_range.size)


# Tables with 0 pages are not split. Before PostgreSQL 14, reading a page range scans the whole table, and access
# methods other than heap may have no pages.
_SIZES = """
    SELECT n.nspname AS schema, c.relname AS name, pg_catalog.pg_table_size(c.oid) AS size,
           CASE WHEN m.amname = 'heap' AND current_setting('server_version_num')::int >= 140000
                THEN pg_catalog.pg_relation_size(c.oid) / current_setting('block_size')::int ELSE 0 END AS pages
    FROM unnest($1::text[], $2::text[]) AS wanted (schema, name)
    JOIN pg_catalog.pg_namespace n ON n.nspname = wanted.schema
    JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = wanted.name
    JOIN pg_catalog.pg_am m ON m.oid = c.relam
"""


class ParallelDump(SqlDump):
    """A directory-format dump. The SQL goes to the sink, as in a plain dump, and everything else goes to `parts`."""

    def __init__(
        self,
        source: DumpSource,
        ranges: Sequence[PageRange],
        parts: Parts,
        sink: Sink,
        tracker: ProgressTracker,
        stop: StopFlag,
    ) -> None:
        large_tables = list({s.of.key: s.of for s in ranges}.values())
        exclusions = [f"--exclude-table-data={large_table.table.identifier}" for large_table in large_tables]
        pre_data = ["--section=pre-data", "--section=data", *exclusions]
        super().__init__(source, [], sink, stop, [pre_data, ["--section=post-data", "--format=custom", "--compress=0"]])
        self._database = source.database
        self._parts = parts
        self._tracker = tracker
        self._pending_reads.extend(partial(self._read_range, page_range) for page_range in ranges)
        self._readers = self._create_readers(source, large_tables, min(parts.jobs, len(ranges)))

    @asynccontextmanager
    async def _reader_session(self, reader: CopyReader) -> AsyncIterator[Session]:
        async with super()._reader_session(reader) as session:
            # A parallel plan would scan the whole table.
            await session.execute("SET LOCAL max_parallel_workers_per_gather = 0")
            yield session

    def _read_dumps(self, _row_copies: Future[None]) -> None:
        pre_data, post_data = self._dumps.values()
        self._read(pre_data, self._record_output)
        with self._parts.after() as packer:
            self._read(post_data, packer.write)
            self._parts.add(Part(kind="after", database=self._database, object=packer.finish()))

    async def _read_range(self, page_range: PageRange, session: Session) -> None:
        checksum = RowChecksum()
        table = page_range.of.table

        def take(piece: memoryview) -> None:
            packer.write(piece)
            self._tracker.add(len(piece))

        with self._parts.rows(page_range.size) as packer:
            size = await copy(session, page_range.statement, checksum, take, self._check_running)
            if packer.text_size != size:
                raise Unavailable(
                    f"Read {size} bytes of rows from {table.schema}.{table.name}, but {packer.text_size} were "
                    "passed to the store; the backup will be retried.",
                    reason=Reason.DUMP_FAILED,
                )
            part = Part(
                kind="rows",
                database=self._database,
                object=packer.finish(),
                schema=table.schema,
                table=table.name,
                columns=page_range.of.columns,
            )
        self._parts.add(part)
        with self._lock:
            self.sums.setdefault(page_range.of.key, RowChecksum()).include(checksum)
