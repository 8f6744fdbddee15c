"""Backups and restores of a sharded and a multi-primary cluster, through the parent's name."""

import threading

import pytest

from dev.clients.kubectl import condition, wait
from dev.clients.product import Cluster, resource
from tests.e2e.topology.members import TIMEOUT, ids, make_cluster, migrate, run

__all__ = ["make_cluster"]


pytestmark = pytest.mark.timeout(850)


def test_a_sharded_restore_has_exactly_the_rows_of_its_restore_point(make_cluster):
    sharded = {"engine": "fdw", "buckets": 4, "tables": [{"name": "item", "key": "id"}]}
    live = make_cluster({"mode": "sharded", "sharded": sharded})
    migrate(live, backup={"enabled": False})
    database = live.database()
    acknowledged = []
    stop = threading.Event()

    def write():
        while not stop.wait(0.05):
            database.execute(f"INSERT INTO item VALUES ({len(acknowledged)}, 'live')")
            acknowledged.append(len(acknowledged))

    writer = threading.Thread(target=write)
    writer.start()
    try:
        wait("the first rows", lambda: len(acknowledged) > 10 or None, timeout=60)
        backup = run(live, "Backup", "all", {"cluster": "shop"})
        assert writer.is_alive()
    finally:
        stop.set()
        writer.join()
    assert [member["name"] for member in backup["status"]["members"]] == ["co", "s1", "s2"]
    run(live, "Restore", "copy", {"source": {"backup": {"name": "all"}}, "target": {"cluster": "copy"}})
    copy = Cluster(live.kubectl, live.namespace, "copy")
    restored = ids(copy)
    # The rows were written one after another, so a gap would mean that the shards stopped at different points.
    assert restored == acknowledged[: len(restored)]
    assert 10 < len(restored) < len(acknowledged)
    copy.database().execute("INSERT INTO item VALUES (-1, 'copy')")
    assert ids(live) == acknowledged
    assert condition(live.get(), "BackupHealthy")["status"] == "True"


def test_a_restored_copy_of_writers_takes_no_change_from_the_live_ones(make_cluster):
    live = make_cluster({"mode": "multi-primary"})
    migrate(live)  # takes a Backup first
    writers = [Cluster(live.kubectl, live.namespace, f"shop-w{n}") for n in (1, 2)]
    writers[1].database().execute("INSERT INTO item VALUES (1, 'before')")
    wait("the row on w1", lambda: ids(writers[0]) or None, timeout=30)
    live.kubectl.apply(
        resource("BackupSchedule", "often", {"cluster": "shop", "cron": "* * * * *"}), namespace=live.namespace
    )

    def schedule():
        return live.kubectl.require("backupschedule", "often", live.namespace)

    wait("a scheduled backup", lambda: schedule()["status"].get("lastSuccess"), timeout=TIMEOUT)
    live.kubectl.patch("backupschedule", "often", live.namespace, {"spec": {"suspend": True}})
    run(live, "Restore", "copy", {"source": {"schedule": {"name": "often"}}, "target": {"cluster": "copy"}})
    copies = [Cluster(live.kubectl, live.namespace, f"copy-w{n}") for n in (1, 2)]
    writers[1].database().execute("INSERT INTO item VALUES (2, 'live')")
    copies[1].database().execute("INSERT INTO item VALUES (3, 'copy')")
    wait("both rows", lambda: (len(ids(writers[0])) > 1 and len(ids(copies[0])) > 1) or None, timeout=30)
    assert [ids(member) for member in (*writers, *copies)] == [[1, 2], [1, 2], [1, 3], [1, 3]]
