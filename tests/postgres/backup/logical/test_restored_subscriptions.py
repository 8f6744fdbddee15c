"""Subscriptions of a replaced database and of what takes its place: one server at a time reads a publisher's slot."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.backup.postgresql.load import restore
from matriarch.backup.postgresql.logical.fingerprint import Difference
from matriarch.common.errors import Corrupt
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.backup.bed import Postgres, do_restore, local, make_backup, rows


def test_workers_of_a_subscription_do_not_keep_the_switch_from_its_end(store: LocalDirectory, shop: Postgres) -> None:
    """No door keeps them out, and they come again at once."""
    shop.sql("ALTER SYSTEM SET wal_retrieve_retry_interval = 1", "SELECT pg_reload_conf()")
    shop.sql(
        "CREATE SUBSCRIPTION s CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false, slot_name = 's')",
        "ALTER SUBSCRIPTION s ENABLE",
        database="shop",
    )
    try:
        done = do_restore(store, shop, mode="in-place", amcheck=False)
        assert rows(shop) == 1000
        (kept,) = done.kept  # for the slot is nobody else's, and the backup knows nothing of it
        assert (done.subscriptions, done.left) == ("", f"{kept}.s")
        again = do_restore(store, shop, mode="in-place", amcheck=False)
        assert (again.kept, again.left) == (done.kept, done.left)
        assert shop.sql(SUBSCRIBED) == [(kept, False, "s")]
        shop.sql("ALTER SUBSCRIPTION s SET (slot_name = NONE)", "DROP SUBSCRIPTION s", database=kept)
        assert do_restore(store, shop, mode="in-place", amcheck=False).kept == ()
    finally:
        shop.sql("ALTER SYSTEM RESET wal_retrieve_retry_interval", "SELECT pg_reload_conf()")


SUBSCRIBES = "CREATE SUBSCRIPTION s CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false, slot_name = 's')"
SUBSCRIBED = (
    "SELECT datname, subenabled, subslotname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid ORDER BY 1"
)


def test_a_copy_in_place_of_other_data_leaves_its_source_s_slot_alone(
    source: Postgres, target: Postgres, tmp_path: Path
) -> None:
    """As in a staging server that is filled from production every night, and that subscribes itself."""
    mine = local(tmp_path / "own")
    source.sql("CREATE DATABASE news")
    try:
        source.sql(SUBSCRIBES, database="news")
        make_backup(mine, source, servers=[source.server()], task={"databases": ("news",)})
        source.sql("ALTER SUBSCRIPTION s SET (slot_name = NONE)", "DROP SUBSCRIPTION s", database="news")
    finally:
        source.sql("DROP DATABASE news WITH (FORCE)")
    target.sql("CREATE DATABASE news")
    target.sql(SUBSCRIBES.replace("s'", "staging'"), database="news")
    done = do_restore(mine, target, mode="in-place", amcheck=False)
    (kept,) = done.kept
    assert target.sql(SUBSCRIBED) == [("news", False, None), (kept, False, "staging")]
    assert (done.subscriptions, done.own, done.left) == ("news.s", False, f"{kept}.s")
    for name in ("news", kept):
        target.sql("ALTER SUBSCRIPTION s SET (slot_name = NONE)", "DROP SUBSCRIPTION s", database=name)


def test_one_server_at_a_time_reads_a_publisher_s_slot(store: LocalDirectory, shop: Postgres) -> None:
    shop.sql(SUBSCRIBES, "ALTER SUBSCRIPTION s ENABLE", database="shop")
    make_backup(store, shop, servers=[shop.server()])
    done = do_restore(store, shop, mode="in-place", amcheck=False, keep_old=True)
    assert done.subscriptions == "shop.s"
    assert shop.sql(SUBSCRIBED) == [("shop", False, "s"), (*done.kept, False, None)]
    shop.sql("ALTER SUBSCRIPTION s SET (slot_name = NONE)", "DROP SUBSCRIPTION s", database="shop")
    shop.sql("DROP DATABASE shop WITH (FORCE)")
    done = do_restore(store, shop, amcheck=False, restore_id="again")
    assert done.subscriptions == "shop.s"
    assert shop.sql(SUBSCRIBED)[0] == ("shop", False, None)
    for name in ("shop", *(row[0] for row in shop.sql(SUBSCRIBED) if row[0] != "shop")):
        shop.sql("DROP SUBSCRIPTION s", database=name)


def test_a_restore_that_fails_leaves_no_database_that_subscribes(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.sql(SUBSCRIBES, database="shop")
    make_backup(store, shop, servers=[shop.server()])
    shop.sql("ALTER SUBSCRIPTION s SET (slot_name = NONE)", "DROP SUBSCRIPTION s", database="shop")
    before = shop.state()

    async def differs(*_: object) -> list[Difference]:
        return [Difference("table t", "differs")]

    monkeypatch.setattr(restore, "compare_database", differs)
    with pytest.raises(Corrupt):
        do_restore(store, shop, mode="in-place", amcheck=False)
    assert shop.state() == before
