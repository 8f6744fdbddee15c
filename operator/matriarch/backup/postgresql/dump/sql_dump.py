"""Write the SQL of one database, using pg_dump for everything except the rows of large tables.

    pg_dump --section=pre-data --section=data     everything before the indexes, without the rows of large tables
    COPY … FROM stdin; …                          those rows (copy_reader.py), two tables at a time, interleaved
    pg_dump --section=post-data                   indexes, constraints and triggers

All sessions start at once in the same snapshot, so that each takes its locks and reads the catalogs before a client can
queue ahead of it to alter a table. The last pg_dump then blocks until its output is read. If there are no large tables,
a single pg_dump writes everything.
"""

from __future__ import annotations

import re
import secrets
import threading
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

from matriarch.backup.postgresql.dump.copy_interleave import InterleavedWriter, TableRows
from matriarch.backup.postgresql.dump.copy_reader import CopyReader, Sink, copy
from matriarch.backup.postgresql.dump.large_tables import LargeTable
from matriarch.backup.postgresql.dump.workers import run_in_workers
from matriarch.backup.postgresql.logical.row_checksum import RowChecksum
from matriarch.backup.postgresql.subprocesses import Subprocess
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.postgres.session_settings import as_options
from matriarch.sql.server import DUMP_SETTINGS, Server, Session

SET_MONETARY_LOCALE = b"SET lc_monetary = 'C';\n\n"
"""Precedes pg_dump's output. Parsing money values depends on this setting too, and pg_dump does not set it."""

READERS = 2  # Number of sessions that read rows concurrently, one table each.
_CANCEL_CHECK_INTERVAL = 0.5  # Seconds between cancellation checks.
_LOCK_WAIT = "60000"  # milliseconds
_HEAD_BYTES = 4096  # Bytes at the start of a dump that are searched for \restrict.
_RESTRICT_COMMAND = re.compile(rb"^\\restrict \S+$", re.MULTILINE)
_PERMISSION_ERROR = re.compile(r"permission denied|row-level security|must be (owner|superuser)")
_INTERRUPTED_BY_SERVER = re.compile(
    r"conflict with recovery|terminating connection|server closed|could not (connect|receive|send)|"
    r"connection to server|snapshot|lock timeout|does not exist|SSL|shutting down|starting up|recovery mode"
)


@dataclass(frozen=True, slots=True)
class DumpSource:
    """The database and snapshot to dump.

    `label` is the prefix of the sessions' application names. `unrefreshed_views` holds pg_dump patterns for the
    materialized views that a restore must not refresh. `exclusions` holds further pg_dump options.
    """

    server: Server
    database: str
    label: str
    snapshot: str
    encoding: str
    unrefreshed_views: tuple[str, ...] = ()
    exclusions: tuple[str, ...] = ()
    major: int | None = None  # the server's version: a newer pg_dump writes what that server may be unable to load


class SqlDump:
    """A plain dump of one database. The constructor starts pg_dump.

    `sink` is called from the thread that runs `write` and from reader threads, but never concurrently.
    """

    def __init__(
        self,
        source: DumpSource,
        large_tables: Sequence[LargeTable],
        sink: Sink,
        stop: StopFlag,
        options_per_process: Sequence[Sequence[str]] = (),
    ) -> None:
        """Start the pg_dump processes. `options_per_process` overrides the default options."""
        self._sink = sink
        self._stop = stop
        self._aborted = StopFlag()
        self._head = b""
        self._dump_bytes = 0
        self._row_writer = InterleavedWriter(sink.rows)
        self._pre_data_written = threading.Event()
        self._lock = threading.Lock()
        self._copy_bytes = 0
        self.sums: dict[tuple[str, str], RowChecksum] = {}
        """Checksums of the large tables whose direct COPY has started."""
        self._pending_reads = deque[Callable[[Session], Awaitable[None]]](
            partial(self._read_table, large_table) for large_table in large_tables
        )
        self._dumps: dict[str, Subprocess] = {}
        try:
            for number, options in enumerate(options_per_process or _dump_options(large_tables), 1):
                label = f"{source.label} {number}"
                self._dumps[label] = _pg_dump(source, label, options)
        except BaseException:
            self.kill()
            raise
        self._readers = self._create_readers(source, large_tables, min(READERS, len(large_tables)))

    @staticmethod
    def _create_readers(source: DumpSource, large_tables: Sequence[LargeTable], count: int) -> dict[str, CopyReader]:
        labels = [f"{source.label} rows {number}" for number in range(1, count + 1)]
        return {
            label: CopyReader(source.server, source.database, label, source.snapshot, large_tables) for label in labels
        }

    def write(self) -> None:
        """Write the whole dump. The first failure stops all workers, and is raised once they have exited.

        Raises Unavailable, Refused, asyncpg.PostgresError or OSError.
        """
        readers = iter(self._readers.values())
        with ThreadPoolExecutor(1, thread_name_prefix="readers") as pool:
            row_copies = pool.submit(
                run_in_workers,
                self._pending_reads,
                len(self._readers),
                lambda: self._reader_session(next(readers)),
                lambda session, read: read(session),
                self._aborted,
            )
            try:
                self._read_dumps(row_copies)
            except BaseException:
                if self._aborted.is_set():
                    row_copies.result()  # A reader failed first, so raise its error.
                self._aborted.set()
                raise
            row_copies.result()

    @asynccontextmanager
    async def _reader_session(self, reader: CopyReader) -> AsyncIterator[Session]:
        try:
            await reader.begin(self._check_running)
            yield reader.session
        finally:
            reader.end()

    def _read_dumps(self, row_copies: Future[None]) -> None:
        first, *later = self._dumps.values()
        self._read(first, self._record_output)
        if not self._readers:
            return
        # Stop psql from running meta-commands in the rows, which may come from a malicious server (CVE-2025-8714).
        key = secrets.token_hex(32) if self.restricted else ""
        if key:
            self._row_writer.write_statement(f"\\restrict {key}\n\n")
        self._pre_data_written.set()
        row_copies.result()
        if key:
            self._row_writer.write_statement(f"\\unrestrict {key}\n\n")
        for child in later:
            self._read(child, self._record_output)

    async def _read_table(self, large_table: LargeTable, session: Session) -> None:
        while not self._pre_data_written.wait(_CANCEL_CHECK_INTERVAL):
            self._check_running()
        checksum = RowChecksum()
        self.sums[large_table.key] = checksum
        with TableRows(self._row_writer, large_table.head) as writer:
            size = await copy(session, f"COPY {large_table.head} TO STDOUT", checksum, writer.take, self._check_running)
            writer.finish()
        with self._lock:
            self._copy_bytes += size

    def _read(self, child: Subprocess, consume: Callable[[memoryview], None]) -> None:
        child.copy_out(consume, self._check_running)
        if child.wait(self._stop) != 0:
            raise _explain(child.error_message)

    def _record_output(self, text: memoryview) -> None:
        if len(self._head) < _HEAD_BYTES:
            self._head += bytes(text[:_HEAD_BYTES])
        self._dump_bytes += len(text)
        self._sink.dump(text)

    def _check_running(self) -> None:
        self._stop.check()
        self._aborted.check()
        for child in self._dumps.values():
            if child.failed:
                child.wait(self._stop)  # Wait until its stderr has been read.
                raise _explain(child.error_message)

    @property
    def size(self) -> int:
        """Return the number of bytes received so far."""
        return self._dump_bytes + self._row_writer.size + self._copy_bytes

    @property
    def restricted(self) -> bool:
        """Return whether pg_dump's output disables psql meta-commands. Valid once that output has been read."""
        return _RESTRICT_COMMAND.search(self._head) is not None

    @property
    def sessions(self) -> set[str]:
        """Return the application names of the sessions that are still running."""
        dumps = {label for label, child in self._dumps.items() if child.running}
        return dumps | {label for label, reader in self._readers.items() if not reader.ended}

    def kill(self) -> None:
        """Abort the dump. A running `write` exits soon afterwards."""
        self._aborted.set()
        for child in self._dumps.values():
            child.kill()


def _dump_options(large_tables: Sequence[LargeTable]) -> list[list[str]]:
    """Return the section and exclusion options for each pg_dump process."""
    if not large_tables:
        return [[]]
    exclusions = [f"--exclude-table-data={large_table.table.identifier}" for large_table in large_tables]
    return [["--section=pre-data", "--section=data", *exclusions], ["--section=post-data"]]


def _pg_dump(source: DumpSource, label: str, options: Sequence[str]) -> Subprocess:
    conninfo, environment = source.server.libpq(source.database, name=label, options=as_options(DUMP_SETTINGS))
    arguments = [
        "pg_dump",
        "--format=plain",
        "--no-tablespaces",
        f"--snapshot={source.snapshot}",
        f"--lock-wait-timeout={_LOCK_WAIT}",
        f"--encoding={source.encoding}",
        "--no-password",
        *options,
        *(f"--exclude-table-data={view}" for view in source.unrefreshed_views),
        *source.exclusions,
        "--dbname",
        conninfo,
    ]
    return Subprocess(arguments, environment, stdout=True, major=source.major)


def _explain(text: str) -> MatriarchError:
    if "permission denied for large object" in text:
        return Refused(
            f"The role cannot read large objects: {text}. A superuser can allow it with ALTER ROLE … SET "
            "lo_compat_privileges = on.",
            reason=Reason.PERMISSION_DENIED,
        )
    if _PERMISSION_ERROR.search(text):
        return Refused(
            f"The role cannot read the whole database: {text}. It needs pg_read_all_data and BYPASSRLS.",
            reason=Reason.PERMISSION_DENIED,
        )
    if "server version" in text and "mismatch" in text:
        return Refused(f"pg_dump is older than the server: {text}", reason=Reason.VERSION_UNSUPPORTED)
    if _INTERRUPTED_BY_SERVER.search(text):
        return Unavailable(f"The dump was interrupted by the server: {text}", reason=Reason.SOURCE_CHANGED)
    return Unavailable(f"pg_dump failed: {text}", reason=Reason.DUMP_FAILED)
