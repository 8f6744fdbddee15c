"""Load the numbered objects of a directory backup into databases whose SQL has already been loaded.

The rows come first. They are loaded with COPY, several objects at a time, without psql, so nothing in them can run as a
command. pg_restore then creates the indexes and other post-data objects, because it knows their dependencies.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from matriarch.backup.postgresql.dump.copy_reader import await_with_check
from matriarch.backup.postgresql.dump.directory_objects import jobs, read
from matriarch.backup.postgresql.dump.workers import run_in_workers
from matriarch.backup.postgresql.installed_tools import require_tool
from matriarch.backup.postgresql.load.errors import load_error
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.subprocesses import Subprocess
from matriarch.common.architecture import PrivateFile, private_file
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.postgres.failure_causes import shows_full_disk
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Part
from matriarch.sql.application import adopt_sql
from matriarch.sql.server import Server, Session

_MAX_ERROR_LENGTH = 600  # characters
_NAME = "matriarch restore"
_BY_PSQL = re.compile(rb"\d+; \d+ \d+ (MATERIALIZED VIEW DATA|EVENT TRIGGER|COMMENT - EVENT TRIGGER) ")
"""Archive entries that may fail without failing the restore (see search_path.py). They are all restored last."""
_BY_PSQL_WITH_KEYS = re.compile(_BY_PSQL.pattern + rb"|\d+; \d+ \d+ (FK CONSTRAINT|COMMENT .* CONSTRAINT) ")
"""With TimescaleDB, foreign keys must be rewritten too (see extension_steps.py)."""
_FAILURE = re.compile(r"from TOC entry \d+;|could not execute query: .*|errors ignored on restore: \d+")
_WORTH_RETRY = re.compile("does not exist|deadlock detected")
_CONNECTION_LOST = re.compile("server closed|terminating connection|connection to server|shutting down|recovery mode")


def check_tool(opened: OpenedManifest) -> tuple[int, int]:
    """Return the version of pg_restore. Raises Refused (VersionUnsupported) if it cannot read the backup's archives."""
    return require_tool("pg_restore", _archive_major(opened))


def _archive_major(opened: OpenedManifest) -> int:
    """Return the version of the pg_dump that wrote the backup, which may be later than that of its server."""
    match = re.search(r"\bpg_dump (\d+)", opened.body.origin.tool_version)
    return int(match[1]) if match else opened.body.origin.major


@dataclass(frozen=True, slots=True)
class ParallelLoad:
    """A parallel load into one server.

    An error (Corrupt, Unavailable, asyncpg.PostgresError or OSError) leaves the database partly loaded.
    """

    request: RestoreRequest
    opened: OpenedManifest
    server: Server
    older: bool = False  # The server is older than PostgreSQL 17.
    _aborted: StopFlag = field(default_factory=StopFlag)

    @property
    def _jobs(self) -> int:
        return jobs(self.opened, self.request.task.jobs)

    def database(self, name: str, destination: str, settings: Mapping[str, str]) -> bytes:
        """Load the objects of database `name` into the database that is currently called `destination`.

        Returns the SQL that is left for psql, which refreshes materialized views and creates event triggers. A failure
        there must not fail the restore, and pg_restore can only stop on all errors or on none.
        """
        left_out = self.request.task.left_out
        excluded = left_out.schemas if left_out else ()
        parts = [part for part in self.opened.details.parts if part.database == name and part.schema not in excluded]
        self.request.tracker.note = f"rows of {name}"
        self._load_rows([part for part in parts if part.kind == "rows"], destination, settings)
        self.request.tracker.note = f"indexes of {name}"
        return b"".join([self._restore_post_data(part, destination) for part in parts if part.kind == "after"])

    def _load_rows(self, parts: Sequence[Part], destination: str, settings: Mapping[str, str]) -> None:
        waiting = deque(parts)  # The largest table comes first, with its page ranges in order.
        copy = partial(self._copy, adopt_sql(settings))
        run_in_workers(waiting, self._jobs, partial(self.server.session, destination, name=_NAME), copy, self._aborted)

    async def _copy(self, setup: str, session: Session, part: Part) -> None:
        assert part.table is not None
        await session.execute(f"BEGIN; {setup}")
        copying = session.copy_to_table(
            part.table, schema_name=part.schema, columns=part.columns, source=self._pieces(part)
        )
        await await_with_check(copying, self._check_stop)
        await session.execute("COMMIT")

    async def _pieces(self, part: Part) -> AsyncIterator[bytes]:
        """Yield the object's content. Blocking on the store is safe, because this thread loads no other object."""
        for piece in read(self.request.store, self.opened, part.object):
            self._check_stop()
            self.request.tracker.add(len(piece))
            yield piece

    def _check_stop(self) -> None:
        self.request.stop.check()
        self._aborted.check()

    def _restore_post_data(self, part: Part, destination: str) -> bytes:
        """Restore a post-data archive and return the SQL that is left for psql.

        A parallel pg_restore needs a file, which on Linux is in memory. The archive contains only definitions, such
        as those of indexes and triggers.
        """
        conninfo, _ = self.server.libpq(destination, name=_NAME)
        # The server rejects the transaction_timeout that pg_restore 17 sets. search_path.py removes that statement.
        if self.older or self.request.task.left_out:  # Only psql's input is filtered.
            return self.post_data_sql(part)
        with private_file(read(self.request.store, self.opened, part.object)) as archive:
            (database,) = (d for d in self.opened.details.databases if d.name == part.database)
            by_psql = _BY_PSQL_WITH_KEYS if "timescaledb" in database.extensions else _BY_PSQL
            listed = self._pg_restore(part, archive, "--list").splitlines(keepends=True)
            with private_file(line for line in listed if not by_psql.match(line)) as entry_list:
                failed = self._build(part, archive, entry_list, conninfo)
            with private_file(line for line in listed if by_psql.match(line) or line.startswith(failed)) as entry_list:
                return self._pg_restore(part, archive, "--no-tablespaces", "--file=-", entry_list=entry_list)

    def _build(self, part: Part, archive: PrivateFile, entry_list: PrivateFile, conninfo: str) -> tuple[bytes, ...]:
        """Restore the entries in parallel. Return the list prefixes of those that psql should try again.

        An index may call a function that needs the application's search path. Only psql's input has that retry.
        pg_restore's own sessions can also deadlock, on the indexes and keys of nested partitions.
        """
        reports: list[str] = []
        options = ("--verbose", f"--jobs={self._jobs}", "--no-password", "--no-tablespaces", "--dbname", conninfo)
        try:
            self._pg_restore(
                part,
                archive,
                *options,
                entry_list=entry_list,
                on_line=lambda line: reports.extend(_FAILURE.findall(line)),
            )
        except (Corrupt, Refused):
            if not (errors := [report for report in reports if report.startswith("could")]):
                raise
            failed = {report.split()[-1].encode() for report in reports if report.startswith("from")}
            if (
                _WORTH_RETRY.search(errors[0])
                and len(errors) == len(failed)
                and reports[-1].startswith("errors ignored")
            ):
                return tuple(failed)
            raise _translate_error(errors[0][:_MAX_ERROR_LENGTH], part.database) from None
        return ()

    def post_data_sql(self, part: Part) -> bytes:
        """Return a whole post-data archive as SQL."""
        with private_file(read(self.request.store, self.opened, part.object)) as archive:
            return self._pg_restore(part, archive, "--no-tablespaces", "--file=-")

    def _pg_restore(
        self,
        part: Part,
        archive: PrivateFile,
        *options: str,
        entry_list: PrivateFile | None = None,
        on_line: Callable[[str], None] = lambda _: None,
    ) -> bytes:
        """Run pg_restore and return its output. `entry_list` is a file that lists the archive entries to restore."""
        _, environment = self.server.libpq(part.database, name=_NAME)
        files = [file.descriptor for file in (archive, entry_list) if file is not None]
        list_options = [] if entry_list is None else [f"--use-list={entry_list.path}"]
        arguments = ["pg_restore", *options, *list_options, archive.path]
        major = _archive_major(self.opened)
        child = Subprocess(arguments, environment, stdout=True, files=files, group=True, major=major, on_line=on_line)
        code, text = child.output(self.request.stop)
        if code < 0:
            raise Unavailable(f"pg_restore was killed by signal {-code}.", reason=Reason.TARGET_UNAVAILABLE)
        if code != 0:
            raise _translate_error(child.error_message, part.database)
        return text


def _translate_error(text: str, database: str) -> Corrupt | Refused | Unavailable:
    if _CONNECTION_LOST.search(text) and not shows_full_disk(text):  # A server that cannot write WAL crashes.
        return Unavailable(f"The connection to the target was lost: {text}", reason=Reason.TARGET_UNAVAILABLE)
    return load_error(f"pg_restore failed on {database}", text)
