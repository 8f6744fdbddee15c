"""A bounded history of key metrics, statement statistics, index usage and sequences, for any engine.

The history is a SQLite file with one JSON document per kind, instance and time bucket. A sample is merged into one
bucket of every step, and finer steps expire sooner, so nothing is rolled up later. Only the file that created a row
changes it. Peers can therefore copy each other's rows in any order, and the newer copy wins.

Query text is stored without literal values. The history is expendable: after a storage error, a write is dropped and a
read returns nothing, and a damaged file is replaced. Methods block briefly and may be called from any thread.
"""

from __future__ import annotations

import contextlib
import json
import logging
import math
import os
import sqlite3
import threading
import time
import weakref
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import asdict, fields
from pathlib import Path
from typing import Any, NamedTuple, TypedDict, TypeVar

from matriarch.common.folder_owner import create_if_missing, make_folder
from matriarch.insights.redact import redact
from matriarch.reports.insights import History, MetricPoint

log = logging.getLogger(__name__)
_T = TypeVar("_T")

HOUR = 3600
DAY = 24 * HOUR
RETENTION_SECONDS = 31 * DAY
MAX_BYTES = 32 * 2**20
METRIC_STEPS = {10: HOUR, 60: 6 * HOUR, 300: DAY, 1800: 7 * DAY, 7200: RETENTION_SECONDS}
"""Each step and how long it is kept, in seconds, finest first."""
STATEMENT_STEPS = {300: 3 * HOUR, HOUR: 2 * DAY, DAY: RETENTION_SECONDS}
SEQUENCE_STEPS = {7200: RETENTION_SECONDS}
STATEMENTS_PER_BUCKET = 200
"""A bucket keeps this many statements by time, and as many by calls."""
MAX_SNAPSHOT_GAP = 600  # seconds
MAX_TEXTS = 1000
MAX_TEXT_LENGTH = 8000
BATCH_BYTES = 256 * 2**10
LOCK_TIMEOUT = 2.0  # seconds

_PAGE_BYTES = 4096
_ROW_OVERHEAD_BYTES = 100  # an estimate for the columns beside the document
_MAX_CURSOR_DIGITS = 18  # A longer number may not fit into SQLite's integers.
_DAMAGE_CODES = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_ERROR)
_PEAK_METRICS = ("connections", "lag_seconds")
_SUMMED_METRICS = ("errors", "connection_failures")
_METRICS = {metric.name: metric.type for metric in fields(MetricPoint) if metric.name not in ("time", "instance")}
_SCHEMA = """
PRAGMA synchronous = NORMAL;
PRAGMA wal_autocheckpoint = 256;
PRAGMA journal_size_limit = 1048576;
PRAGMA cache_size = -256;
CREATE TABLE IF NOT EXISTS identity (origin TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS buckets (
    sequence INTEGER PRIMARY KEY AUTOINCREMENT,
    kind TEXT NOT NULL, step INTEGER NOT NULL, start INTEGER NOT NULL, instance TEXT NOT NULL, origin TEXT NOT NULL,
    updated REAL NOT NULL, expires REAL NOT NULL, document TEXT NOT NULL,
    UNIQUE (kind, step, start, instance, origin));
CREATE INDEX IF NOT EXISTS buckets_by_expiry ON buckets (expires);
"""
_COLUMNS = "kind, step, start, instance, origin, updated, expires, document"
_COLUMN_TYPES: tuple[Any, ...] = (str, int, int, str, str, (int, float), (int, float), str)
_KEY = "kind = ? AND step = ? AND start = ? AND instance = ? AND origin = ?"

Key = tuple[str, str]
"""A database, and the ID of a statement or the name of an index or a sequence in it."""


class Counters(NamedTuple):
    """What a statement did, either since the statistics were reset or within a period."""

    calls: int = 0
    total_ms: float = 0.0
    rows: int = 0
    blocks: int = 0

    @property
    def mean_ms(self) -> float:
        return self.total_ms / max(self.calls, 1)

    @property
    def rows_per_call(self) -> float:
        return self.rows / max(self.calls, 1)

    def plus(self, other: Counters) -> Counters:
        total_ms = round(self.total_ms + other.total_ms, 3)
        return Counters(self.calls + other.calls, total_ms, self.rows + other.rows, self.blocks + other.blocks)

    def since(self, earlier: Counters) -> Counters:
        """Return the increase. A counter that fell was reset, so all of its value is new."""
        change = Counters(
            self.calls - earlier.calls,
            self.total_ms - earlier.total_ms,
            self.rows - earlier.rows,
            self.blocks - earlier.blocks,
        )
        return self if min(change) < 0 else change


class Snapshot(NamedTuple):
    """The cumulative statement statistics of one instance."""

    time: float
    reset_time: float
    statements: Mapping[Key, Counters]

    def since(self, earlier: Snapshot) -> dict[Key, Counters]:
        """Return what the statements did between the two snapshots."""
        baseline = earlier.statements if earlier.reset_time == self.reset_time else {}
        changes = ((key, counters.since(baseline.get(key, Counters()))) for key, counters in self.statements.items())
        return {key: change for key, change in changes if change.calls}


class StatementText(NamedTuple):
    role: str
    query: str


class IndexUse(NamedTuple):
    """The use of one index on one instance."""

    scans: int
    first_seen: float
    last_used: float
    """The time of the last sample that found new scans, or 0."""


class IndexUsage(NamedTuple):
    instance: str
    time: float
    indexes: Mapping[Key, IndexUse]


class Usage(NamedTuple):
    """How many of its values a sequence has used, and how many it has in all."""

    used: int
    limit: int


class Limits(NamedTuple):
    """The server's settings that forecasts need."""

    allowed_connections: int
    freeze_max_age: int


class Batch(TypedDict):
    """Rows for a peer, as JSON. While `more` is true, the peer asks again at once with `cursor`."""

    cursor: str
    rows: list[list[Any]]
    more: bool


_RECORDS: dict[str, Callable[..., tuple[Any, ...]]] = {
    "statements": Counters,
    "indexes": IndexUse,
    "text": StatementText,
    "sequences": Usage,
}


def add_counters(total: dict[Key, Counters], more: Mapping[Key, Counters]) -> None:
    for key, counters in more.items():
        total[key] = total.get(key, Counters()).plus(counters)


class HistoryStore:
    """The history in the file `path`, or in memory. Several processes may open one file."""

    def __init__(self, path: str | os.PathLike[str] | None = None, *, max_bytes: int = MAX_BYTES) -> None:
        self.error: str | None = None
        """Why the last operation failed, or None if it succeeded."""
        self._path = None if path is None else Path(path)
        self._max_bytes = max_bytes
        self._lock = threading.Lock()
        self._connection: sqlite3.Connection | None = None
        self._inode: int | None = None
        self._origin = ""

    def close(self) -> None:
        with self._lock:
            self._disconnect()

    def record_metrics(self, point: MetricPoint) -> None:
        sample = {name: [value, 1] for name, value in asdict(point).items() if name in _METRICS and value is not None}
        self._write(lambda: self._merge("metrics", METRIC_STEPS, point.instance, point.time, sample, _merge_metrics))

    def metrics(self, seconds: float, now: float) -> History:
        """Return the last `seconds` of all instances, at the finest step that reaches back so far."""
        step = next((step for step, retention in METRIC_STEPS.items() if seconds <= retention), max(METRIC_STEPS))

        def read() -> tuple[MetricPoint, ...]:
            merged: dict[tuple[int, str], dict[str, list[float]]] = {}
            for start, instance, _, _, document in self._select("metrics", step, now - seconds - step + 1, now + step):
                merged[start, instance] = _merge_metrics(merged.get((start, instance), {}), document)
            return tuple(_metric_point(*key, document) for key, document in sorted(merged.items()))

        return History(step, self._attempt(read, ()))

    def first_metric_time(self) -> float | None:
        """Return the start of the oldest bucket of any instance."""
        query = "SELECT min(start) FROM buckets WHERE kind = 'metrics' AND step = ?"
        start: float | None = self._attempt(lambda: self._execute(query, max(METRIC_STEPS)).fetchone()[0], None)
        return start

    def record_sequences(self, instance: str, now: float, usages: Mapping[Key, Usage]) -> None:
        """A bucket keeps its last sample."""
        self._write(lambda: self._merge("sequences", SEQUENCE_STEPS, instance, now, _nest(usages), lambda _, new: new))

    def sequences(self) -> dict[Key, dict[int, Usage]]:
        """Return each sequence's usage by the start of the bucket. Of several instances, the highest counts."""

        def read() -> dict[Key, dict[int, Usage]]:
            result: dict[Key, dict[int, Usage]] = {}
            for start, *_, document in self._select("sequences", max(SEQUENCE_STEPS)):
                for key, usage in _flatten(document, Usage).items():
                    usages = result.setdefault(key, {})
                    usages[start] = max(usage, usages.get(start, usage))
            return result

        return self._attempt(read, {})

    def record_limits(self, instance: str, now: float, limits: Limits) -> None:
        """Peers do not copy these."""
        self._write(lambda: self._put_latest("limits", instance, now, DAY, limits))

    def limits(self) -> Limits | None:
        return self._attempt(lambda: next((Limits(*row[-1]) for row in self._select("limits", 0)), None), None)

    def record_statements(self, instance: str, snapshot: Snapshot) -> dict[Key, Counters]:
        """Store and return the increase since the previous snapshot.

        The first snapshot is only a baseline, unless the statistics began so recently that they belong to this hour.
        Calls that were not sampled count at their earliest possible time, so that no period includes older ones.
        """
        previous = self.last_snapshot(instance)
        is_recent = snapshot.time - snapshot.reset_time <= HOUR
        if previous:
            changes = snapshot.since(previous)
        elif is_recent:
            changes = dict(snapshot.statements)
        else:
            changes = {}
        is_sampled = previous is not None and snapshot.time - previous.time <= MAX_SNAPSHOT_GAP
        earliest = max(snapshot.reset_time, previous.time if previous else 0)
        age = 0 if is_sampled or not changes else max(0, snapshot.time - earliest)

        def write() -> None:
            self._merge("statements", STATEMENT_STEPS, instance, snapshot.time, _nest(changes), _merge_statements, age)
            document = [snapshot.reset_time, _nest(snapshot.statements)]
            self._put_latest("snapshot", instance, snapshot.time, DAY, document)

        self._write(write)
        return changes

    def last_snapshot(self, instance: str) -> Snapshot | None:
        def read() -> Snapshot | None:
            for _, name, _, updated, (reset_time, statements) in self._select("snapshot", 0):
                if name == instance:
                    return Snapshot(updated, reset_time, _flatten(statements, Counters))
            return None

        return self._attempt(read, None)

    def statements(
        self, start: float, end: float = math.inf, *, without_instance: str | None = None
    ) -> dict[Key, Counters]:
        """Sum the statements of all instances over the buckets that lie wholly between `start` and `end`."""

        def read() -> dict[Key, Counters]:
            total: dict[Key, Counters] = {}
            counted: set[tuple[str, str, int, int]] = set()
            for step in reversed(STATEMENT_STEPS):
                for begin, instance, origin, _, document in self._select("statements", step, start, end - step):
                    covered = any(
                        (instance, origin, wider, begin - begin % wider) in counted for wider in STATEMENT_STEPS
                    )
                    if not covered and instance != without_instance:
                        counted.add((instance, origin, step, begin))
                        add_counters(total, _flatten(document, Counters))
            return total

        return self._attempt(read, {})

    def first_statement_time(self, instance: str) -> float | None:
        """Return the start of the instance's oldest bucket of the finest step, if it has any."""
        buckets = self._select("statements", min(STATEMENT_STEPS))
        return self._attempt(lambda: next((start for start, name, *_ in buckets if name == instance), None), None)

    def statements_begin(self, now: float) -> float | None:
        """Return when the statements of any instance begin, at the finest step that still reaches back so far."""
        query = "SELECT step, min(start) FROM buckets WHERE kind = 'statements' GROUP BY 1 ORDER BY 1 DESC"
        begin = None
        for step, start in self._attempt(lambda: self._execute(query).fetchall(), list[Any]()):
            if begin is None or begin >= now - STATEMENT_STEPS.get(step, 0):
                begin = start
        return begin

    def record_texts(self, instance: str, now: float, texts: Mapping[Key, StatementText]) -> None:
        """Keep texts for eight days, for statements that the reporting instance does not know."""

        def write() -> None:
            for key, text in texts.items():
                query = redact(text.query)
                document = _nest({key: (text.role, query if len(query) <= MAX_TEXT_LENGTH else "")})
                self._put("text", 0, _text_slot(key), instance, now, 8 * DAY, document)
            self._execute(
                """DELETE FROM buckets WHERE sequence IN (
                   SELECT sequence FROM buckets WHERE kind = 'text' ORDER BY updated DESC LIMIT -1 OFFSET ?)""",
                MAX_TEXTS,
            )

        self._write(write)

    def without_text(self, keys: Iterable[Key], now: float) -> list[Key]:
        """Return the statements whose text was not recorded within the last day."""

        def read() -> list[Key]:
            slots = set(self._execute("SELECT start FROM buckets WHERE kind = 'text' AND updated > ?", now - DAY))
            return [key for key in keys if (_text_slot(key),) not in slots]

        return self._attempt(read, [])

    def texts(self) -> dict[Key, StatementText]:
        def read() -> dict[Key, StatementText]:
            texts: dict[Key, StatementText] = {}
            for *_, document in self._select("text", 0):
                texts.update(_flatten(document, StatementText))
            return texts

        return self._attempt(read, {})

    def record_index_scans(self, instance: str, now: float, scans: Mapping[Key, int]) -> None:
        """Store the cumulative scans of all indexes. An index that is left out is forgotten."""

        def write() -> None:
            previous_uses = _flatten(self._get("indexes", 0, 0, instance), IndexUse)
            uses = {}
            for key, count in scans.items():
                before = previous_uses.get(key, IndexUse(scans=0, first_seen=int(now), last_used=0))
                has_new_scans = count not in (0, before.scans)
                last_used = int(now) if has_new_scans else before.last_used
                uses[key] = IndexUse(count, before.first_seen, last_used)
            self._put_latest("indexes", instance, now, RETENTION_SECONDS, _nest(uses))

        self._write(write)

    def index_usage(self) -> list[IndexUsage]:
        """Return the latest index usage of every instance, including instances that no longer exist."""
        rows = self._select("indexes", 0)
        return self._attempt(
            lambda: [IndexUsage(name, updated, _flatten(uses, IndexUse)) for _, name, _, updated, uses in rows], []
        )

    def export_rows(self, cursor: str = "") -> Batch:
        """Return the rows that changed after `cursor`. An empty or unknown cursor starts from the beginning.

        Imported rows are exported too, so that the history outlives the instance that recorded it.
        """

        def read() -> Batch:
            origin, _, position = cursor.partition(":")
            is_valid_cursor = origin == self._origin and position.isdecimal() and len(position) <= _MAX_CURSOR_DIGITS
            last = int(position) if is_valid_cursor else 0
            rows: list[list[Any]] = []
            size = 0
            query = f"SELECT sequence, {_COLUMNS} FROM buckets WHERE sequence > ? AND kind != 'snapshot' ORDER BY 1"  # noqa: S608
            for sequence, *row in self._execute(query, last):
                rows.append(row)
                last = sequence
                size += len(row[-1]) + _ROW_OVERHEAD_BYTES
                if size >= BATCH_BYTES:
                    break
            return Batch(cursor=f"{self._origin}:{last}", rows=rows, more=size >= BATCH_BYTES)

        return self._attempt(read, Batch(cursor=cursor, rows=[], more=False))

    def import_rows(self, rows: list[list[Any]]) -> bool:
        """Store the rows of a peer's `Batch`, skipping malformed ones. Return False if they could not be stored."""

        def write() -> None:
            for row in filter(_is_valid_row, rows):
                newer = self._execute(f"SELECT 1 FROM buckets WHERE {_KEY} AND updated >= ?", *row[:6]).fetchone()  # noqa: S608
                if not newer:
                    self._replace(*row)

        return self._write(write)

    def _merge(
        self,
        kind: str,
        steps: Mapping[int, int],
        instance: str,
        now: float,
        sample: Any,
        merge: Callable[[Any, Any], Any],
        age: float = 0,
    ) -> None:
        self._execute("DELETE FROM buckets WHERE expires < ?", now)
        for step, retention in steps.items():
            start = int((now - age) // step * step)
            document = merge(self._get(kind, step, start, instance), sample)
            self._put(kind, step, start, instance, now, retention + step - age, document)

    def _get(self, kind: str, step: int, start: int, instance: str) -> Any:
        query = f"SELECT document FROM buckets WHERE {_KEY}"  # noqa: S608
        row = self._execute(query, kind, step, start, instance, self._origin).fetchone()
        return json.loads(row[0]) if row else {}

    def _put(
        self, kind: str, step: int, start: int, instance: str, now: float, retention: float, document: Any
    ) -> None:
        text = json.dumps(document, separators=(",", ":"))
        self._replace(kind, step, start, instance, self._origin, now, now + retention, text)

    def _put_latest(self, kind: str, instance: str, now: float, retention: float, document: Any) -> None:
        """Replace the instance's only document of a kind that has no time buckets. Its step and start are 0."""
        self._put(kind, 0, 0, instance, now, retention, document)

    def _replace(self, *row: Any) -> None:
        self._execute(f"INSERT OR REPLACE INTO buckets ({_COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?, ?)", *row)  # noqa: S608

    def _select(
        self, kind: str, step: int, first: float = 0, last: float = math.inf
    ) -> Iterator[tuple[int, str, str, float, Any]]:
        query = """SELECT start, instance, origin, updated, document FROM buckets
                   WHERE kind = ? AND step = ? AND start BETWEEN ? AND ? ORDER BY start"""
        for start, instance, origin, updated, document in self._execute(query, kind, step, first, last):
            yield start, instance, origin, updated, json.loads(document)

    def _execute(self, query: str, *arguments: Any) -> sqlite3.Cursor:
        assert self._connection is not None
        return self._connection.execute(query, arguments)

    def _write(self, change: Callable[[], None]) -> bool:
        def commit() -> None:
            self._execute("BEGIN IMMEDIATE")
            change()
            self._execute("COMMIT")

        def write() -> bool:
            try:
                commit()
            except sqlite3.OperationalError as error:
                pages = self._execute(
                    "SELECT page_count - freelist_count FROM pragma_page_count, pragma_freelist_count"
                )
                if error.sqlite_errorcode != sqlite3.SQLITE_FULL:
                    raise
                # A full disk gives the same error as the size cap, but deleting rows would not help there.
                used_bytes = pages.fetchone()[0] * _PAGE_BYTES
                if used_bytes < self._max_bytes / 2:
                    raise
                self._drop_oldest()
                commit()
            return True

        return self._attempt(write, fallback=False)

    def _drop_oldest(self) -> None:
        assert self._connection is not None
        self._connection.rollback()
        for kind in ("metrics", *_RECORDS):
            self._execute(
                """DELETE FROM buckets WHERE sequence IN (SELECT sequence FROM buckets WHERE kind = ?1 ORDER BY updated
                   LIMIT (SELECT count(*) / 4 FROM buckets WHERE kind = ?1))""",
                kind,
            )

    def _attempt(self, operation: Callable[[], _T], fallback: _T) -> _T:
        with self._lock:
            try:
                self._connect()
                result = operation()
            except (sqlite3.Error, OSError, ValueError, TypeError, AttributeError, OverflowError) as error:
                self._recover(error)
                return fallback
            self.error = None
            return result

    def _connect(self) -> None:
        if self._connection is not None and self._inode == self._current_inode():
            return
        self._disconnect()  # Another process may have replaced a damaged file.
        if self._path:
            make_folder(self._path.parent)
            create_if_missing(self._path)
        self._connection = sqlite3.connect(
            self._path or ":memory:", timeout=LOCK_TIMEOUT, isolation_level=None, check_same_thread=False
        )
        # Sources never close their history, and Python 3.13 warns if it collects an open connection.
        self._close_connection = weakref.finalize(self, self._connection.close)
        self._close_connection.atexit = False  # Another thread may still be using it.
        self._execute(f"PRAGMA page_size = {_PAGE_BYTES}")
        _switch_to_wal(self._connection)
        max_pages = self._max_bytes // _PAGE_BYTES
        self._connection.executescript(f"{_SCHEMA} PRAGMA max_page_count = {max_pages};")
        if not self._execute("SELECT 1 FROM identity").fetchone():
            self._execute(
                "INSERT INTO identity SELECT lower(hex(randomblob(8))) WHERE NOT EXISTS (SELECT 1 FROM identity)"
            )
        self._origin = self._execute("SELECT origin FROM identity").fetchone()[0]
        self._inode = self._current_inode()

    def _current_inode(self) -> int | None:
        return self._path.stat().st_ino if self._path and self._path.exists() else None

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._close_connection()
        self._connection = None

    def _recover(self, error: Exception) -> None:
        if str(error) != self.error:
            log.warning("The insights history %s is not available: %s", self._path or "in memory", error)
        self.error = str(error)
        code = getattr(error, "sqlite_errorcode", sqlite3.SQLITE_CORRUPT) & 0xFF
        damaged = not isinstance(error, OSError) and code in _DAMAGE_CODES
        if self._path is None and self._connection is not None and not damaged:
            self._connection.rollback()
            return
        self._disconnect()
        if self._path and damaged:
            for suffix in ("-wal", "-shm", ""):
                with contextlib.suppress(OSError):
                    Path(f"{self._path}{suffix}").unlink()


def _switch_to_wal(connection: sqlite3.Connection) -> None:
    """Retry while another connection creates the same file. SQLite does not apply its busy timeout to this switch."""
    deadline = time.monotonic() + LOCK_TIMEOUT
    while True:
        try:
            connection.execute("PRAGMA journal_mode = WAL").fetchall()
            return
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_BUSY or time.monotonic() >= deadline:
                raise
        time.sleep(0.01)


def _text_slot(key: Key) -> int:
    """Return the number that takes the place of a bucket's start in the row of a text."""
    return zlib.crc32(json.dumps(key).encode())


def _nest(values: Mapping[Key, Any]) -> dict[str, dict[str, Any]]:
    nested: dict[str, dict[str, Any]] = {}
    for (database, name), value in values.items():
        nested.setdefault(database, {})[name] = value
    return nested


def _flatten(nested: Mapping[str, Mapping[str, Any]], build: Callable[..., _T]) -> dict[Key, _T]:
    return {(database, name): build(*value) for database, values in nested.items() for name, value in values.items()}


def _merge_statements(bucket: Any, sample: Any) -> Any:
    total = _flatten(bucket, Counters)
    add_counters(total, _flatten(sample, Counters))
    by_time = sorted(total, key=lambda key: -total[key].total_ms)[:STATEMENTS_PER_BUCKET]
    by_calls = sorted(total, key=lambda key: -total[key].calls)[:STATEMENTS_PER_BUCKET]
    return _nest({key: total[key] for key in by_time + by_calls})


def _merge_metrics(bucket: dict[str, list[float]], sample: dict[str, list[float]]) -> dict[str, list[float]]:
    """Merge two documents, which hold a sum and a count for each metric."""
    merged = dict(bucket)
    for name, (value, count) in sample.items():
        total, samples = merged.get(name, (0, 0))
        if name in _PEAK_METRICS:
            merged[name] = [round(max(total, value), 4), 1]
        else:
            merged[name] = [round(total + value, 4), samples + count]
    return merged


def _metric_point(start: int, instance: str, document: dict[str, list[float]]) -> MetricPoint:
    means: dict[str, Any] = {}
    for name, (total, count) in document.items():
        if name in _METRICS:
            is_integer = str(_METRICS[name]).startswith("int")
            means[name] = round(total / max(count, 1), None if is_integer else 4)
    means |= {name: round(document[name][0]) for name in _SUMMED_METRICS if name in document}
    return MetricPoint(start, instance, **means)


def _is_valid_row(row: Any) -> bool:
    """Check a peer's row, because reading a malformed document would discard the whole file as damaged."""
    try:
        if not all(isinstance(value, kind) for value, kind in zip(row, _COLUMN_TYPES, strict=True)):
            return False
        kind, step, start, _instance, _origin, updated, expires, text = row
        document = json.loads(text)
        if kind == "metrics":
            values = [number for total, count in document.values() for number in (total, count)]
        else:
            values = [value for record in _flatten(document, _RECORDS[kind]).values() for value in record]
        if kind == "text" and not all(isinstance(value, str) for value in values):
            return False
        numbers = [step, start, updated, expires]
        if kind != "text":
            numbers += values
        return all(0 <= number < 2**63 for number in numbers)
    except (ValueError, TypeError, AttributeError, KeyError):
        return False
