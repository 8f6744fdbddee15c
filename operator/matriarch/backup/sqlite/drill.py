"""Run a drill: restore a SQLite backup into a temporary file, check it in full, and run the user's queries."""

from __future__ import annotations

import contextlib
import threading
import time
from datetime import UTC, datetime
from pathlib import Path

import apsw

from matriarch.backup.sqlite import restore
from matriarch.backup.sqlite.pages.recovery import apply_changes, count_restored
from matriarch.backup.sqlite.pages.states import StoredState
from matriarch.backup.sqlite.scratch import scratch_database
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.plural import counted
from matriarch.common.progress import ProgressTracker, duration
from matriarch.common.reasons import Reason
from matriarch.common.scratch import require_scratch
from matriarch.decide.backup.failed_checks import NO_EVIDENCE, Depth
from matriarch.jobs.drill_spec import DrillQuery, DrillResult, DrillTask, allows_empty
from matriarch.repository import failed_checks, names
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.stores.base import Store
from matriarch.sql.sqlite import database
from matriarch.sql.sqlite.integrity import Integrity, check_integrity

_COMPUTED_INDEXES = """
    SELECT i.name FROM sqlite_schema t, pragma_index_list(t.name) i, pragma_index_xinfo(i.name) key
    WHERE t.type = 'table' AND t.rootpage AND (i.partial OR key.cid = -2 OR key.coll <> 'BINARY')
"""
_MAX_VALUE_LENGTH = 100  # characters of a value that a message shows
_STEPS_BETWEEN_POLLS = 10_000


def drill(
    task: DrillTask,
    store: Store,
    keys: tuple[Kek, ...],
    tracker: ProgressTracker,
    stop: StopFlag,
    state: StoredState | None = None,
) -> DrillResult:
    """Run the drill. Raises MatriarchError for a fault in the backup. `DrillQuery.database` is ignored.

    `state` is a later state than that of `task.backup`, which is its base.
    """
    deadline = time.monotonic() + task.timeout
    timer = threading.Timer(min(task.timeout, threading.TIMEOUT_MAX), stop.set)
    timer.start()
    try:
        return _drill(task, store, keys, tracker, stop, state if state and state.change_sets else None)
    except MatriarchError as error:
        if time.monotonic() < deadline:
            raise
        raise Refused(
            f"The drill timed out after {task.timeout:g} s in step {tracker.current}. Raise its timeout.",
            reason=Reason.TIMED_OUT,
        ) from error
    finally:
        timer.cancel()


def summarize_drill(result: DrillResult) -> str:
    queries = counted(result.queries, "query", plural="queries")
    changes = f" with the changes up to {result.newest_transaction}" if result.change_sets else ""
    return (
        f"{result.backup_name} was restored{changes} in {duration(result.recovery)}. "
        f"It has {counted(result.tables, 'table')}; "
        f"the integrity check, the row counts and {queries} found no fault."
    )


def _drill(
    task: DrillTask,
    store: Store,
    keys: tuple[Kek, ...],
    tracker: ProgressTracker,
    stop: StopFlag,
    state: StoredState | None,
) -> DrillResult:
    started = datetime.now(UTC)
    start = time.monotonic()
    tracker.step("Checking")
    opened = restore.find_backup(store, task.backup, keys, task.allow_unencrypted, task.manifest_sha256)
    body = opened.body
    what = f"{body.name} with its changes" if state else body.name
    tables = body.tables
    if state is None:
        _require_tables(what, tables)
    with scratch_database(Path(task.folder)) as copy:
        require_scratch(Path(task.folder), body.size)
        restore.download(store, opened, copy.file, tracker, stop)
        downloaded = time.monotonic()
        if state is not None:
            apply_changes(state, opened, copy.file, tracker, stop)
        replayed = time.monotonic() if state else downloaded
        tracker.step("Comparing")
        # The result for a later state neither proves nor disproves the base backup.
        recording = contextlib.nullcontext() if state else failed_checks.recording(store, opened.manifest, Depth.DRILL)
        with recording, database.translate_errors(what):
            connection = copy.open(stop)
            if _check_integrity(connection, what).incomplete_reason:
                tracker.warnings.append(
                    "The integrity check was incomplete, because the schema needs functions, collations or "
                    "tokenizers that only the application has."
                )
            if state is None:
                restore.check_counts(connection, opened)
            else:
                tables = len(count_restored(connection, state))
                _require_tables(what, tables)
        tracker.step("Querying")
        connection.limit(apsw.SQLITE_LIMIT_ATTACHED, 0)  # ATTACH and VACUUM INTO would reach other files
        for query in task.queries:
            _run_query(connection, query, stop)
    state_time = state.time if state else names.parse_timestamp(body.started)
    return DrillResult(
        backup_id=body.id,
        backup_name=body.file,
        started=names.timestamp(started),
        download=round(downloaded - start, 3),
        replay=round(replayed - downloaded, 3),
        checks=round(time.monotonic() - replayed, 3),
        size=body.size,
        databases=1,
        tables=tables,
        queries=len(task.queries),
        newest_transaction=names.timestamp(state_time),
        age=round(max((started - state_time).total_seconds(), 0.0), 3),
        change_sets=len(state.change_sets) if state else 0,
    )


def _check_integrity(connection: apsw.Connection, what: str) -> Integrity:
    """Raise Corrupt for a fault. An application can redefine `lower` or NOCASE, and a sound index then differs here."""
    result = check_integrity(connection)
    if not result.faults:
        return result
    error = database.damaged(what, "; ".join(result.faults[:3]))
    computed = set()
    with contextlib.suppress(apsw.Error):  # The schema may be damaged too.
        computed = {name for (name,) in connection.execute(_COMPUTED_INDEXES)}
    if all(fault.partition(" index ")[2] in computed for fault in result.faults):
        error = Corrupt(
            f"In {what}, an index differs from its table: {result.faults[0]}. It uses an expression or a collation, "
            f"which the application may define differently. Run PRAGMA integrity_check there. {NO_EVIDENCE}",
            reason=error.reason,
            blame="machine",
        )
    raise error


def _require_tables(what: str, tables: int) -> None:
    if tables == 0 and not allows_empty():
        raise Corrupt(
            f"{what} contains no tables: the database was empty or had already lost its data when it was "
            "backed up. Check the database and its earlier backups.",
            reason=Reason.EMPTY_BACKUP,
        )


def _run_query(connection: apsw.Connection, query: DrillQuery, stop: StopFlag) -> None:
    deadline = time.monotonic() + query.timeout
    connection.set_progress_handler(lambda: stop.is_set() or time.monotonic() > deadline, _STEPS_BETWEEN_POLLS)
    try:
        fault = _find_false(connection, query) if query.expect is None else _compare(connection, query)
    except apsw.InterruptError:
        stop.check()
        fault = f"it did not finish within {query.timeout:g} s"
    except (apsw.Error, ValueError) as error:
        fault = str(error)
    if fault is not None:
        raise Refused(f"Query {query.name} failed on the restored data: {fault}.", reason=Reason.QUERY_FAILED)


def _compare(connection: apsw.Connection, query: DrillQuery) -> str | None:
    actual = connection.execute(f"SELECT CAST((\n{query.sql.strip().rstrip(';')}\n) AS TEXT)").get
    if actual == query.expect or (actual, query.expect) in (("1", "true"), ("0", "false")):
        return None
    shown = "nothing" if actual is None else repr(actual[:_MAX_VALUE_LENGTH])
    return f"it returned {shown} instead of {(query.expect or '')[:_MAX_VALUE_LENGTH]!r}"


def _find_false(connection: apsw.Connection, query: DrillQuery) -> str | None:
    """SQLite has no boolean type, so a single column counts as false if it is 0 or NULL."""
    for row in connection.execute(query.sql):
        if row in ((0,), (None,)):
            return f"it returned {'nothing' if row[0] is None else '0'} instead of true"
    return None
