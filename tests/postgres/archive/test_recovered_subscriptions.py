"""A recovered copy of a subscriber never uses the replication slot that its source reads."""

from __future__ import annotations

import asyncio
import uuid
from dataclasses import replace
from pathlib import Path

import pytest

from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, RecoverTask
from matriarch.repository import catalog
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec
from matriarch.repository.stores.factory import open_store
from tests.postgres.archive.archivebed import CLUSTER, SERVER_DIR
from tests.postgres.backup.bed import KEY, Postgres
from tests.postgres.backup.physbed import physical_backup

pytestmark = pytest.mark.timeout(240)
ORIGINS = 12  # more than the default limit of 10


@pytest.fixture
def subscribed(place: Path) -> tuple[Postgres, StoreSpec]:
    """A stopped server with an enabled subscription, and the store that has its backup."""
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    with (server.folder / "data" / "postgresql.conf").open("a") as file:
        file.write("wal_level = logical\nmax_replication_slots = 32\n")
    server.start()
    try:
        server.sql("CREATE DATABASE shop", "CREATE TABLE t (i int)", "CREATE PUBLICATION p FOR TABLE t")
        server.sql("SELECT pg_create_logical_replication_slot('orders', 'pgoutput')")
        server.sql(
            "CREATE TABLE t (i int)",
            f"CREATE SUBSCRIPTION s CONNECTION 'host={server.folder} user=postgres dbname=postgres' PUBLICATION p "
            "WITH (create_slot = false, slot_name = orders)",
            database="shop",
        )
        for n in range(ORIGINS):
            server.sql(f"SELECT pg_replication_origin_create('o{n}')")
            server.sql(f"SELECT pg_replication_origin_advance('o{n}', '0/1')")
        (place / "store").mkdir()
        store = StoreSpec(local=LocalStore(path=str(place / "store")))
        physical_backup(open_store(store), server)
    finally:
        server.stop()
    return server, store


def run_recovery(
    store: StoreSpec, place: Path, *, replaced: ClusterIdentity | None = None
) -> tuple[Result, list[tuple[object, ...]]]:
    """Run the recovery Job. Return its result and the subscriptions of the recovered server."""
    volume = place / "v"
    keys = place / "keys"
    for folder in (volume, keys):
        folder.mkdir()
    (keys / "k").write_bytes(KEY.secret)
    task = RecoverTask(
        backup="latest",
        restore_id=str(uuid.uuid4()),
        volume=str(volume),
        replaces=replaced is not None,
        replaced=replaced,
    )
    spec = JobSpec(task="recover", cluster=CLUSTER, store=store, keys=("k",), recover=task)
    result = asyncio.run(Job(spec, str(keys)).run())
    assert result.ok, result.message
    assert asyncio.run(Job(spec, str(keys)).run()) == result  # as if the first result was lost

    # Start a server on the recovered data.
    (data_directory,) = volume.glob("pgdata*")
    data_directory.rename(volume / "data")
    with (volume / "data" / "postgresql.conf").open("a") as file:
        file.write(f"unix_socket_directories = '{volume}'\n")
    server = Postgres(volume).start()
    try:
        return result, server.sql("SELECT subname, subenabled, subslotname FROM pg_subscription")
    finally:
        server.stop()


STAGING = ClusterIdentity(namespace="staging", name="orders", uid="2222-3333", system_identifier="7412345678901234567")


@pytest.mark.parametrize("replaced", [None, STAGING], ids=["new", "in place of another"])
def test_copy_disables_subscriptions_and_detaches_them_from_their_slots(
    subscribed: tuple[Postgres, StoreSpec], place: Path, replaced: ClusterIdentity | None
) -> None:
    result, subscriptions = run_recovery(subscribed[1], place, replaced=replaced)
    assert subscriptions == [("s", False, None)]
    (warning,) = result.warnings
    assert "shop.s" in warning
    assert "slot_name" in warning


@pytest.mark.parametrize("known", ["uid", "system"])
def test_in_place_recovery_disables_subscriptions_and_keeps_their_slots(
    subscribed: tuple[Postgres, StoreSpec], place: Path, known: str
) -> None:
    store = subscribed[1]
    system = catalog.find(open_store(store), "latest").body.origin.system_identifier
    identity = replace(STAGING, system_identifier=system) if known == "system" else replace(STAGING, uid=CLUSTER.uid)
    result, subscriptions = run_recovery(store, place, replaced=identity)
    assert subscriptions == [("s", False, "orders")]
    (warning,) = result.warnings
    assert "shop.s" in warning
    assert "not sent again" in warning


def test_a_database_that_an_import_closed_is_reported(place: Path) -> None:
    server = Postgres(place / SERVER_DIR).create()
    store = StoreSpec(local=LocalStore(path=str(place / "store")))
    try:
        server.sql("CREATE DATABASE shop", "ALTER DATABASE shop SET matriarch.import_closed = 'on'")
        (place / "store").mkdir()
        physical_backup(open_store(store), server)
    finally:
        server.stop()
    (warning,) = run_recovery(store, place)[0].warnings
    assert "shop" in warning
    assert "matriarch_import.reopen()" in warning
