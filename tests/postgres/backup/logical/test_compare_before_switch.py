"""A restore compares the loaded data with the backup before the switch. Any failure leaves the server unchanged."""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from matriarch.backup.postgresql import subprocesses
from matriarch.backup.postgresql.load import disk_space, restore
from matriarch.backup.postgresql.load import loader as loading
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.repository import manifest_reader
from matriarch.repository.manifest_body import Sequence
from matriarch.repository.stores.local import LocalDirectory
from matriarch.sql.sequences import Position
from matriarch.sql.server import Server
from tests.postgres.backup.bed import KEY, Postgres, count_rows, in_loop, make_backup, restore_backup


def test_any_change_to_the_loaded_data_fails_verification(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another session changes, swaps, adds or removes data between the load and the comparison."""
    compare = restore._compare
    for number, (statement, expected_error) in enumerate(
        (
            ("UPDATE t SET w = w || ' ' WHERE i = 700", "table public.t: the content of its"),
            ("UPDATE t SET w = NULL WHERE i = 1", "table public.t: the content of its"),
            ("DELETE FROM t WHERE i = 3", "has 999 rows, but the backup has 1000"),
            ("INSERT INTO t SELECT * FROM t LIMIT 1", "has 1001 rows"),
            ("UPDATE t a SET w = b.w FROM t b WHERE a.i + b.i = 11 AND a.i IN (1, 10)", "the content of its"),
            ("DROP TABLE t", "table public.t: is missing"),
            ("CREATE TABLE extra ()", "table public.extra: is not in the backup"),
            ("SELECT nextval('s'), nextval('s')", "sequence public.s: is at"),
            ("SELECT lo_create(1)", "large objects: found 1, but the backup has 0"),
        )
    ):

        async def tamper_then_compare(server, database, place, *more, statement=statement):  # type: ignore[no-untyped-def]  # as compare
            session = await server.connect(place.temporary)
            await session.execute(f"SET search_path = public; {statement}")
            await session.close()
            await compare(server, database, place, *more)

        monkeypatch.setattr(restore, "_compare", tamper_then_compare)
        before = shop.state()
        with pytest.raises(Corrupt) as error:
            restore_backup(store, shop, mode="in-place", restore_id=str(number), amcheck=False)
        assert error.value.reason == "VerificationFailed"
        assert expected_error in str(error.value)
        assert shop.state() == before
    assert count_rows(shop) == 500


def test_physical_row_order_is_not_compared(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    compare = restore._compare

    async def shuffled(server, database, place, *more):  # type: ignore[no-untyped-def]  # as compare
        session = await server.connect(place.temporary)
        await session.execute("SET search_path = public; UPDATE t SET w = w WHERE i % 3 = 0")
        await session.execute("CREATE INDEX ON t (w); CLUSTER t USING t_w_idx")
        await session.close()
        await compare(server, database, place, *more)

    monkeypatch.setattr(restore, "_compare", shuffled)
    restore_backup(store, shop, mode="in-place", amcheck=False)


def test_amcheck_finds_a_misordered_index(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A misordered index has the same rows, but returns wrong results."""
    shop.sql("DROP TABLE later", "CREATE INDEX big ON t (w)", database="shop")
    make_backup(store, shop, servers=[shop.server()])
    amcheck = restore._amcheck

    async def corrupt_then_check(server, database, place, *more):  # type: ignore[no-untyped-def]  # as _amcheck
        session = await server.connect(place.temporary)
        # Reverse the ordering under the index, as a new collation version might.
        await session.execute("SET search_path = public; CREATE TABLE x AS SELECT generate_series(1, 1000) AS v")
        await session.execute("""
            CREATE FUNCTION cmp(int, int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT sign($1 - $2)::int';
            CREATE OPERATOR CLASS turned FOR TYPE int USING btree AS OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =,
                OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 cmp(int, int);
            CREATE INDEX turn ON x (v turned);
            CREATE OR REPLACE FUNCTION cmp(int, int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT sign($2 - $1)::int';
        """)
        await session.close()
        await amcheck(server, database, place, *more)

    monkeypatch.setattr(restore, "_amcheck", corrupt_then_check)
    before = shop.state()
    with pytest.raises(Corrupt) as error:
        restore_backup(store, shop, mode="in-place")
    assert error.value.reason == "VerificationFailed"
    assert "turn" in str(error.value)
    assert shop.state() == before


@pytest.fixture
def slow(target: Postgres, store: LocalDirectory) -> Postgres:
    """A backed-up server whose dump has a 2 s index build, followed by more text than a pipe holds."""
    body = "'BEGIN PERFORM pg_sleep(2); RETURN $1; END'"
    function = f"CREATE FUNCTION slow(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS {body}"
    target.sql("CREATE DATABASE shop")
    target.sql("CREATE TABLE t AS SELECT 1 AS i", function, "CREATE INDEX a ON t (public.slow(i))", database="shop")
    target.sql("CREATE INDEX b ON t (i)", f"COMMENT ON INDEX b IS '{'x' * (3 << 20)}'", database="shop")
    make_backup(store, target, servers=[target.server()])
    return target


def test_slow_statement_is_not_treated_as_a_stall(
    store: LocalDirectory, slow: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subprocesses, "STALL_TIMEOUT", 0.2)
    assert restore_backup(store, slow, mode="in-place", amcheck=False).rows == 1


def test_terminated_connection_is_not_blamed_on_the_backup(store: LocalDirectory, slow: Postgres) -> None:
    loading = "FROM pg_stat_activity WHERE query LIKE '%CREATE INDEX a ON%' AND pid <> pg_backend_pid()"
    with ThreadPoolExecutor() as pool:
        restoring = pool.submit(restore_backup, store, slow, mode="in-place")
        while not slow.sql(f"SELECT pg_terminate_backend(pid) {loading}"):
            assert not restoring.done()
            time.sleep(0.1)
        with pytest.raises(Unavailable) as error:
            restoring.result()
    assert error.value.reason == "TargetUnavailable"


def test_psql_error_leaves_the_server_unchanged(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A conflicting table in the temporary database fails the load, as a missing extension would."""
    create = loading.create_sql

    def create_from_template1(*args: Any) -> str:
        return create(*args).replace("template0", "template1")

    shop.sql("CREATE TABLE t (other int)", database="template1")
    monkeypatch.setattr(loading, "create_sql", create_from_template1)
    before = shop.state()
    try:
        with pytest.raises(Corrupt) as error:
            restore_backup(store, shop, mode="in-place")
    finally:
        shop.sql("DROP TABLE t", database="template1")
    assert error.value.reason == "RestoreFailed"
    assert 'relation "t" already exists' in str(error.value)
    assert shop.state() == before


def test_full_volume_aborts_the_restore_and_changes_nothing(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The agent stops writes by a setting that the loading sessions override."""
    feed = loading._feed
    stop_writes = ("ALTER SYSTEM SET default_transaction_read_only = on", "SELECT pg_reload_conf()")

    async def feed_on_full_volume(
        server: Server, database: str, pieces: Any, stop: StopFlag, *options: str, **kwargs: Any
    ) -> None:
        if database.startswith("matriarch_restore_"):
            await asyncio.to_thread(shop.sql, *stop_writes)
            await asyncio.to_thread(stop.wait, 10)
        await feed(server, database, pieces, stop, *options, **kwargs)

    shop.sql("CREATE DATABASE matriarch_restore_mine")  # belongs to a user
    before = shop.state()
    shop.sql("CREATE DATABASE matriarch_restore_0123456789_0")  # left by a restore whose node was lost
    try:
        with monkeypatch.context() as patch:
            patch.setattr(loading, "_feed", feed_on_full_volume)
            with pytest.raises(MatriarchError) as error:
                restore_backup(store, shop, mode="in-place", amcheck=False)
        assert shop.state() == before
        assert error.value.reason == "NoRoom"
        monkeypatch.setattr(disk_space, "_WRITABLE_TIMEOUT", 1.0)
        with pytest.raises(Refused, match="Writes are stopped"):
            restore_backup(store, shop, mode="in-place", amcheck=False)
        assert shop.state() == before
    finally:
        shop.sql("ALTER SYSTEM RESET default_transaction_read_only", "SELECT pg_reload_conf()")
    restore_backup(store, shop, mode="in-place", amcheck=False)
    assert count_rows(shop) == 1000


def test_a_live_server_is_compared_with_a_backup(store: LocalDirectory, shop: Postgres) -> None:
    opened = manifest_reader.find_trusted(store, "latest", (KEY,), False)

    async def differences() -> list[str]:
        session = await shop.server().connect("shop")
        try:
            return [
                str(d) for d in await restore.compare_database(session, opened.details.databases[0], ProgressTracker())
            ]
        finally:
            await session.close()

    assert len(in_loop(differences())) == 2
    restore_backup(store, shop, mode="in-place", amcheck=False)
    assert in_loop(differences()) == []


def test_sequence_may_have_any_value_between_its_two_readings() -> None:
    from matriarch.backup.postgresql.logical.fingerprint import _compare_sequences

    def sequence(increment: int, first: tuple[int, bool], last: tuple[int, bool]) -> Sequence:
        return Sequence(
            schema="a",
            name="s",
            increment=increment,
            first=first[0],
            first_called=first[1],
            last=last[0],
            last_called=last[1],
        )

    def differs(expected: Sequence, value: int, called: bool) -> bool:
        return bool(_compare_sequences((expected,), {("a", "s"): Position(value, called)}))

    still = sequence(1, (5, True), (5, True))
    assert not differs(still, 5, True)
    assert differs(still, 5, False)  # would hand out 5 again
    assert differs(still, 4, True)
    assert differs(still, 6, True)
    moving = sequence(1, (5, False), (9, True))
    assert not any(differs(moving, v, True) for v in (5, 7, 9))
    assert differs(moving, 10, True)
    down = sequence(-2, (100, True), (90, True))
    assert not differs(down, 96, True)
    assert differs(down, 102, True)
    assert not differs(sequence(1, (9, True), (2, True)), 1, True)  # reset during the backup
