"""Subscriptions of replaced and restored databases: only one subscriber at a time uses a publisher's slot."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.backup.postgresql.load import restore
from matriarch.backup.postgresql.logical.fingerprint import Difference
from matriarch.common.errors import Corrupt
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.backup.bed import Postgres, count_rows, local_store, make_backup, restore_backup


def test_subscription_workers_do_not_block_the_switch(store: LocalDirectory, shop: Postgres) -> None:
    """The connection gate does not apply to these workers, and they restart immediately."""
    shop.sql("ALTER SYSTEM SET wal_retrieve_retry_interval = 1", "SELECT pg_reload_conf()")
    shop.sql(
        "CREATE SUBSCRIPTION s CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false, slot_name = 's')",
        "ALTER SUBSCRIPTION s ENABLE",
        database="shop",
    )
    try:
        result = restore_backup(store, shop, mode="in-place", amcheck=False)
        assert count_rows(shop) == 1000
        (kept_database,) = result.kept  # only this database refers to the slot, which the backup does not know
        assert (result.subscriptions, result.left) == ("", f"{kept_database}.s")
        repeated = restore_backup(store, shop, mode="in-place", amcheck=False)
        assert (repeated.kept, repeated.left) == (result.kept, result.left)
        assert shop.sql(SUBSCRIPTIONS) == [(kept_database, False, "s")]
        shop.sql("ALTER SUBSCRIPTION s SET (slot_name = NONE)", "DROP SUBSCRIPTION s", database=kept_database)
        assert restore_backup(store, shop, mode="in-place", amcheck=False).kept == ()
    finally:
        shop.sql("ALTER SYSTEM RESET wal_retrieve_retry_interval", "SELECT pg_reload_conf()")


CREATE_SUBSCRIPTION = (
    "CREATE SUBSCRIPTION s CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false, slot_name = 's')"
)
SUBSCRIPTIONS = (
    "SELECT datname, subenabled, subslotname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid ORDER BY 1"
)


def test_copy_restored_over_other_data_does_not_use_the_slot_of_its_source(
    source: Postgres, target: Postgres, tmp_path: Path
) -> None:
    """An example is a staging server that is refreshed from production every night, and has its own subscription."""
    store = local_store(tmp_path / "own")
    source.sql("CREATE DATABASE news")
    try:
        source.sql(CREATE_SUBSCRIPTION, database="news")
        make_backup(store, source, servers=[source.server()], task={"databases": ("news",)})
        source.sql("ALTER SUBSCRIPTION s SET (slot_name = NONE)", "DROP SUBSCRIPTION s", database="news")
    finally:
        source.sql("DROP DATABASE news WITH (FORCE)")
    target.sql("CREATE DATABASE news")
    target.sql(CREATE_SUBSCRIPTION.replace("s'", "staging'"), database="news")
    result = restore_backup(store, target, mode="in-place", amcheck=False)
    (kept_database,) = result.kept
    assert target.sql(SUBSCRIPTIONS) == [("news", False, None), (kept_database, False, "staging")]
    assert (result.subscriptions, result.own, result.left) == ("news.s", False, f"{kept_database}.s")
    for name in ("news", kept_database):
        target.sql("ALTER SUBSCRIPTION s SET (slot_name = NONE)", "DROP SUBSCRIPTION s", database=name)


def test_only_one_subscription_keeps_the_slot_of_the_publisher(store: LocalDirectory, shop: Postgres) -> None:
    shop.sql(CREATE_SUBSCRIPTION, "ALTER SUBSCRIPTION s ENABLE", database="shop")
    make_backup(store, shop, servers=[shop.server()])
    result = restore_backup(store, shop, mode="in-place", amcheck=False, keep_old=True)
    assert result.subscriptions == "shop.s"
    assert shop.sql(SUBSCRIPTIONS) == [("shop", False, "s"), (*result.kept, False, None)]
    shop.sql("ALTER SUBSCRIPTION s SET (slot_name = NONE)", "DROP SUBSCRIPTION s", database="shop")
    shop.sql("DROP DATABASE shop WITH (FORCE)")
    result = restore_backup(store, shop, amcheck=False, restore_id="again")
    assert result.subscriptions == "shop.s"
    assert shop.sql(SUBSCRIPTIONS)[0] == ("shop", False, None)
    for name in ("shop", *(row[0] for row in shop.sql(SUBSCRIPTIONS) if row[0] != "shop")):
        shop.sql("DROP SUBSCRIPTION s", database=name)


def test_a_restore_that_fails_leaves_no_database_that_subscribes(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.sql(CREATE_SUBSCRIPTION, database="shop")
    make_backup(store, shop, servers=[shop.server()])
    shop.sql("ALTER SUBSCRIPTION s SET (slot_name = NONE)", "DROP SUBSCRIPTION s", database="shop")
    before = shop.state()

    async def differs(*_: object) -> list[Difference]:
        return [Difference("table t", "differs")]

    monkeypatch.setattr(restore, "compare_database", differs)
    with pytest.raises(Corrupt):
        restore_backup(store, shop, mode="in-place", amcheck=False)
    assert shop.state() == before
