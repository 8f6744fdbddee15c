"""Large tables are read without pg_dump. The result matches what pg_dump would have written, or the backup fails."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import asyncpg
import pytest

from matriarch.backup.postgresql.dump import copy_interleave, copy_reader, large_tables, sql_dump
from matriarch.backup.postgresql.logical.native import NATIVE
from matriarch.backup.postgresql.logical.row_checksum import RowChecksum
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.sql import server as server_module
from tests.postgres.backup.bed import ODD, Postgres, in_loop, keys_in, local_store, make_backup, restore_backup
from tests.postgres.backup.timing import at_first_rows

pytestmark = [
    pytest.mark.skipif(NATIVE is None, reason="needs a C compiler"),
    pytest.mark.usefixtures("all_tables_large"),
]

_ROWS = re.compile(r"^COPY ([^\n]*) FROM stdin;\n(.*?)^\\\.\n", re.MULTILINE | re.DOTALL)


@pytest.fixture
def big(source: Postgres) -> Iterator[str]:
    """A database of two tables, of which one has a row of several MiB."""
    source.sql("CREATE DATABASE big")
    source.sql(
        "CREATE TABLE a AS SELECT i, repeat('x', 900) AS w FROM generate_series(1, 20000) i",
        "CREATE TABLE b (i int PRIMARY KEY, w text, gone int, twice int GENERATED ALWAYS AS (i * 2) STORED)",
        "ALTER TABLE b DROP gone",
        "INSERT INTO b VALUES (1, repeat(E'\\\\.\\n\\t', 1000000)), (2, NULL)",
        "ALTER TABLE b ADD last int DEFAULT 7",
        database="big",
    )
    yield "big"
    source.sql("DROP DATABASE big WITH (FORCE)")


def dump_text(folder: Path, source: Postgres, *databases: str) -> str:
    store = local_store(folder)
    opened = make_backup(
        store, source, key=None, task={"databases": databases, "compression": False, "encryption": False}
    )
    return (folder / opened.body.object.path).read_text(encoding="latin-1")


def split_dump(text: str) -> tuple[dict[str, str], Counter[str]]:
    """Split a dump into its rows, keyed by unquoted COPY header, and the counts of all other lines."""
    rows = {head.replace('"', ""): body for head, body in _ROWS.findall(text)}
    assert len(rows) == len(_ROWS.findall(text))
    rest = Counter(_ROWS.sub("", text).splitlines())
    for line in list(rest):
        if not line or line.startswith(("--", "SET ", "\\restrict", "\\unrestrict", "SELECT pg_catalog.set_config")):
            del rest[line]
    return rows, rest


@pytest.mark.parametrize("name", ["app", ODD])
def test_the_text_is_what_pg_dump_would_have_written(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    our_dump = split_dump(dump_text(tmp_path / "apart", source, name))
    monkeypatch.setattr(large_tables, "LEAST", 1 << 60)
    pg_dumps = split_dump(dump_text(tmp_path / "alone", source, name))
    assert our_dump == pg_dumps
    assert our_dump[0]


def test_restored_server_matches_the_source(source: Postgres, target: Postgres, tmp_path: Path, big: str) -> None:
    store = local_store(tmp_path / "store")
    opened = make_backup(store, source)
    result = restore_backup(store, target)
    assert (result.tables, result.rows) == (opened.body.tables, opened.body.rows)
    assert {d.name for d in opened.details.databases} == {"app", ODD, big}
    assert all(d.restricted for d in opened.details.databases)
    for name in ("app", ODD, big):
        assert target.dump(name) == source.dump(name)


@pytest.fixture
def written_dumps(monkeypatch: pytest.MonkeyPatch) -> list[sql_dump.SqlDump]:
    """Record every dump that is written."""
    found: list[sql_dump.SqlDump] = []
    original = sql_dump.SqlDump.write

    def write(text: sql_dump.SqlDump) -> None:
        original(text)
        found.append(text)

    monkeypatch.setattr(sql_dump.SqlDump, "write", write)
    return found


def test_interleaved_tables_are_restored_completely(
    source: Postgres, target: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str
) -> None:
    """One table has a row that is larger than an interleaved piece."""
    monkeypatch.setattr(copy_interleave, "BUFFER_BYTES", 0)  # switch to any reader that has rows
    heads = [head for head, _ in _ROWS.findall(dump_text(tmp_path / "text", source, big))]
    assert heads.count('"public"."a" ("i", "w")') > 1
    assert len(set(heads)) == 2
    store = local_store(tmp_path / "store")
    make_backup(store, source, task={"databases": (big,)})
    assert restore_backup(store, target).rows == 20002
    assert target.dump(big) == source.dump(big)


def test_every_large_table_is_read_without_pg_dump(
    source: Postgres, tmp_path: Path, big: str, written_dumps: list[sql_dump.SqlDump]
) -> None:
    opened = make_backup(local_store(tmp_path / "store"), source, task={"databases": (big,)})
    assert {key: rows.rows for key, rows in written_dumps[0].sums.items()} == {
        ("public", "a"): 20000,
        ("public", "b"): 2,
    }
    tables = {t.name: t for t in opened.details.databases[0].tables}
    assert (tables["a"].rows, tables["a"].columns) == (20000, ("i", "w"))
    assert (tables["b"].rows, tables["b"].columns) == (2, ("i", "w", "last"))


def test_rows_that_get_lost_on_the_way_fail_the_backup(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str
) -> None:
    original = copy_reader._Reader.__init__

    def lossy(reader: Any, rows: RowChecksum, take: Callable[[memoryview], None]) -> None:
        original(reader, rows, lambda text: take(text[:-910]))  # a row

    monkeypatch.setattr(copy_reader._Reader, "__init__", lossy)
    error = failed_backup(source, tmp_path / "store", big)
    assert error.reason == "DumpFailed"
    assert re.search(r"big has (\d+) bytes of SQL, but (?!\1)\d+ were passed to the store", str(error))


def test_copy_header_in_a_function_body_does_not_distort_row_counts(
    source: Postgres, target: Postgres, tmp_path: Path, big: str, written_dumps: list[sql_dump.SqlDump]
) -> None:
    """The text after it looks like the rows of another table, so the server's own count and hash are used."""
    body = "BEGIN RETURN '\nCOPY public.b (i, w, last) FROM stdin;\n'; END"
    source.sql(f"CREATE FUNCTION f() RETURNS text LANGUAGE plpgsql AS $${body}$$", database=big)
    store = local_store(tmp_path / "store")
    opened = make_backup(store, source, task={"databases": (big,)})
    assert {t.name: t.rows for t in opened.details.databases[0].tables} == {"a": 20000, "b": 2}
    assert restore_backup(store, target).rows == 20002


def test_partitions_loaded_through_their_root_are_left_to_pg_dump(
    source: Postgres, target: Postgres, tmp_path: Path, big: str, written_dumps: list[sql_dump.SqlDump]
) -> None:
    """Enum hashes depend on OIDs, so pg_dump loads through the root, and rows may end up in different partitions."""
    source.sql(
        "CREATE TYPE kind AS ENUM ('a', 'b', 'c', 'd')",
        "CREATE TABLE h (k kind, n int) PARTITION BY HASH (k)",
        *(f"CREATE TABLE h{r} PARTITION OF h FOR VALUES WITH (MODULUS 3, REMAINDER {r})" for r in range(3)),
        "INSERT INTO h SELECT (ARRAY['a', 'b', 'c', 'd'])[i % 4 + 1]::kind, i FROM generate_series(1, 400) i",
        database=big,
    )
    store = local_store(tmp_path / "store")
    make_backup(store, source, task={"databases": (big,)})
    assert set(written_dumps[0].sums) == {("public", "a"), ("public", "b")}
    for number in range(4):  # each with other OIDs
        target.sql("CREATE TYPE waste AS ENUM ()", *number * ["SELECT lo_create(0)"], "DROP TYPE waste")
        assert restore_backup(store, target, restore_id=str(number), mode="in-place").rows == 20402
    assert target.sql("SELECT k::text, count(*), sum(n) FROM h GROUP BY 1 ORDER BY 1", database=big) == source.sql(
        "SELECT k::text, count(*), sum(n) FROM h GROUP BY 1 ORDER BY 1", database=big
    )


def test_a_check_that_reads_another_table_gets_pg_dumps_order(
    source: Postgres,
    target: Postgres,
    tmp_path: Path,
    big: str,
    written_dumps: list[sql_dump.SqlDump],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    source.sql(
        "CREATE FUNCTION there(x int) RETURNS bool LANGUAGE sql AS 'SELECT EXISTS (SELECT FROM public.a WHERE i = x)'",
        "CREATE TABLE z (i int CHECK (public.there(i)))",
        "INSERT INTO z VALUES (7)",
        database=big,
    )
    store = local_store(tmp_path / "store")
    monkeypatch.setattr(large_tables, "LEAST", 1 << 20)  # z is not big
    make_backup(store, source, task={"databases": (big,)})
    assert written_dumps[0].sums == {}
    assert restore_backup(store, target).rows == 20003


def test_lock_on_a_temporary_table_does_not_block_the_backup(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str
) -> None:
    monkeypatch.setitem(server_module._SESSION, "lock_timeout", "500")

    async def hold_and_back_up() -> None:
        holder = await asyncpg.connect(host=str(source.folder), user="postgres", database=big)
        await holder.execute("CREATE TEMP TABLE mine AS SELECT 1")
        await holder.execute("BEGIN; TRUNCATE mine")
        try:
            await asyncio.to_thread(make_backup, local_store(tmp_path / "store"), source, task={"databases": (big,)})
        finally:
            await holder.close()

    in_loop(hold_and_back_up())


def test_tables_are_left_to_pg_dump_if_they_would_take_too_many_locks(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str, written_dumps: list[sql_dump.SqlDump]
) -> None:
    capacity_query = """SELECT current_setting('max_locks_per_transaction')::int
              * (current_setting('max_connections')::int + current_setting('max_prepared_transactions')::int)"""
    ((lock_capacity,),) = source.sql(capacity_query)
    monkeypatch.setattr(large_tables, "_LOCKS_PER_TABLE", lock_capacity // 2 + 1)  # two tables
    make_backup(local_store(tmp_path / "store"), source, task={"databases": (big,)})
    assert written_dumps[0].sums == {}


def test_malicious_rows_cannot_run_psql_commands(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str
) -> None:
    """Any text that psql reads after a forged end of data is inside a `\\restrict` with a secret key."""
    text = dump_text(tmp_path / "store", source, big)
    depth = 0
    keys: set[str] = set()
    for line in text.splitlines():
        if line.startswith("\\restrict "):
            depth += 1
            keys.add(line.split()[1])
        elif line.startswith("\\unrestrict "):
            depth -= 1
        elif line.startswith(("COPY ", "CREATE TABLE ", "ALTER TABLE ")):
            assert depth == 1, line
    assert depth == 0
    assert len(keys) == 3


def failed_backup(source: Postgres, folder: Path, name: str, **more: Any) -> Refused | Unavailable:
    store = local_store(folder)
    sessions = "SELECT pid, backend_start FROM pg_stat_activity WHERE application_name LIKE 'matriarch backup%'"
    before = set(source.sql(sessions))  # other tests share the server
    with pytest.raises(MatriarchError) as error:
        make_backup(store, source, task={"databases": (name,)}, **more)
    assert keys_in(store, "logical") == []
    assert keys_in(store, "manifests") == []
    for _ in range(1200):
        if not set(source.sql(sessions)) - before:
            assert isinstance(error.value, Refused | Unavailable)
            return error.value
        StopFlag().wait(0.05)
    raise AssertionError("a backup session is still open")


@pytest.mark.parametrize("session_name", [pytest.param("rows [0-9]+", id="readers"), "1", "2"])
def test_terminated_session_leaves_no_partial_backup(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str, session_name: str
) -> None:
    """The backup either fails and leaves nothing, or is complete.

    A pg_dump writes ahead of its reader, so its session may have no work left by the time it is terminated.
    """
    terminate = f"""SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity
              WHERE application_name ~ '^matriarch backup [0-9a-f]+ {session_name}$'"""
    at_first_rows(monkeypatch, lambda: source.sql(terminate))
    store = local_store(tmp_path / "store")
    reason = ""
    try:
        make_backup(store, source, task={"databases": (big,)})
    except Unavailable as error:
        reason = error.reason
    # The reader that received the first rows is still reading its table.
    assert reason == "SourceChanged" or (reason == "" and not session_name.startswith("rows"))
    if reason:
        assert keys_in(store, "logical") == keys_in(store, "manifests") == []
    assert make_backup(store, source, task={"databases": (big,)}).body.rows == 20002


def test_failed_pg_dump_is_detected_early(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str
) -> None:
    original = sql_dump._dump_options
    monkeypatch.setattr(sql_dump, "_dump_options", lambda tables: [original(tables)[0], ["--section=nonsense"]])
    monkeypatch.setattr(copy_reader, "_CANCEL_CHECK_INTERVAL", 0.0)
    taken: list[int] = []
    at_first_rows(monkeypatch, lambda: taken.append(1))
    error = failed_backup(source, tmp_path / "store", big)
    assert error.reason == "DumpFailed"
    assert "nonsense" in str(error)


def test_stop_while_reading_rows_cancels_the_backup(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str
) -> None:
    stop = StopFlag()
    at_first_rows(monkeypatch, stop.set)
    error = failed_backup(source, tmp_path / "store", big, stop=stop)
    assert error.reason == "Cancelled"


def test_stop_while_waiting_for_a_table_lock_cancels_the_backup(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str
) -> None:
    """The session that reads rows takes its locks first, and a stop interrupts that wait too."""
    stop = StopFlag()

    async def held(_: Any) -> None:
        stop.set()
        await asyncio.sleep(60)

    monkeypatch.setattr(copy_reader.CopyReader, "_begin", held)
    error = failed_backup(source, tmp_path / "store", big, stop=stop)
    assert error.reason == "Cancelled"


def test_role_that_cannot_read_all_rows_is_refused(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str
) -> None:
    source.sql("ALTER ROLE matriarch_backup NOBYPASSRLS")
    source.sql("ALTER TABLE a ENABLE ROW LEVEL SECURITY", database=big)
    try:
        error = failed_backup(source, tmp_path / "store", big)
    finally:
        source.sql("ALTER ROLE matriarch_backup BYPASSRLS")
    assert isinstance(error, Refused)
    assert error.reason == "PermissionDenied"
