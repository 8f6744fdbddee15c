"""An old cluster keeps archiving after crashes at segment boundaries, and after damage to a segment.

BOUNDARY_CRASHES sets the number of crashes.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from datetime import datetime
from itertools import cycle, islice

import pytest

from dev.clients.kubectl import wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters.ownership import own_namespace
from dev.host import DevError
from dev.servers import s3
from tests.e2e.aged import TIMEOUT, age_cluster, recycle_wal
from tests.e2e.bootstrap.lost_namespace import core_object
from tests.e2e.inside import PSQL, VOLUME, PodShell, condition_of, wait_condition

CRASHES = int(os.environ.get("BOUNDARY_CRASHES", "5"))
MAX_AGE = 120  # seconds
BUCKET = "aged"

SWITCH = "SELECT pg_switch_wal()"
KILL = rf"\! kill -9 $(head -1 {VOLUME}/pgdata/postmaster.pid)"
LAST_STATEMENTS = (
    (SWITCH,),  # The timeline ends exactly at a boundary, unless the canary commits just then.
    (SWITCH,),
    (SWITCH, "SELECT pg_logical_emit_message(true, 'after', '')"),  # It ends just after the boundary.
    (SWITCH,),
    (SWITCH, "SELECT pg_logical_emit_message(false, 'torn', repeat('x', 20 << 20))"),  # A record spans the next one.
)

pytestmark = [pytest.mark.timeout(1500 + 60 * CRASHES), pytest.mark.beside]


@pytest.fixture(scope="module")
def store(nodes, tmp_path_factory):
    server = s3.ensure(tmp_path_factory.mktemp("s3"), address=nodes.cluster.machine)
    server.make_bucket(BUCKET)
    yield server
    server.stop()


@pytest.fixture(scope="module")
def shop(kubectl, operator, store):
    namespace = own_namespace(kubectl, "aged-archive", empty=True)
    access = {"ACCESS_KEY_ID": store.access_key, "SECRET_ACCESS_KEY": store.secret_key}
    kubectl.apply(core_object("Secret", "s3", stringData=access), namespace=namespace)
    cluster = Cluster(kubectl, namespace, "shop")
    backup = {"stores": [s3_store("offsite", BUCKET, store.endpoint, "s3")], "walArchive": {"store": "offsite"}}
    cluster.apply(size="4Gi", backup=backup, parameters={"wal_keep_size": "48MB"})
    age_cluster(cluster, store)
    cluster.database().execute("CREATE TABLE orders (id serial)")
    yield cluster
    kubectl.run("delete", "databasecluster", "--all", "-n", namespace, timeout=120)
    kubectl.run("delete", "namespace", namespace, "--wait=false", timeout=60)


def write(shop):
    shop.database().execute("INSERT INTO orders DEFAULT VALUES")


def crash_primary(shop, statements):
    epoch = shop.epoch()
    commands = [f"--command={statement}" for statement in (*statements, KILL)]
    with suppress(DevError):  # the agent may kill psql along with the backends
        PodShell(shop, shop.primary).run(*PSQL, *commands)

    def has_new_primary():
        return shop.status()["leadership"]["epoch"] > epoch or None

    wait("a new primary", has_new_primary, timeout=TIMEOUT, show=shop.describe)
    shop.wait_ready(timeout=TIMEOUT)


def recoverable_until(shop):
    return datetime.fromisoformat(shop.status()["recoveryWindow"]["until"]).timestamp()


def assert_every_instance_archives(shop):
    def ready_files():
        query = "SELECT name FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready' ORDER BY name LIMIT 3"
        return {name: PodShell(shop, name).sql(query) for name in shop.instances()}

    now = time.time()
    wait(
        "no file that waits for the archive",
        lambda: not any(ready_files().values()) or None,
        timeout=MAX_AGE,
        poll=3,
        show=lambda: str(ready_files()),
    )
    wait("a current recoverable time", lambda: recoverable_until(shop) >= now or None, timeout=MAX_AGE, poll=2)
    assert condition_of(shop, "ArchivingWal")["status"] == "True"


def restore_latest(shop, backup, name):
    """Restore a copy, and compare it with the cluster."""
    spec = {
        "source": {"backup": {"name": backup}},
        "target": {"cluster": name, "overrides": {"instances": 1}},
        "recoveryTarget": {"to": "latest"},
    }
    one_shot(shop.kubectl, resource("Restore", name, spec), shop.namespace, timeout=TIMEOUT)
    copy = Cluster(shop.kubectl, shop.namespace, name)
    query = "SELECT id FROM orders ORDER BY id"
    assert copy.database().rows(query) == shop.database().rows(query) != []
    shop.kubectl.delete("databasecluster", name, shop.namespace)


def test_crashes_at_segment_boundaries_leave_every_instance_archiving(shop):
    for statements in islice(cycle(LAST_STATEMENTS), CRASHES):
        write(shop)
        crash_primary(shop, statements)
        recycle_wal(shop)
        print(f"the recoverable time is {time.time() - recoverable_until(shop):.0f} s old")
    for _ in range(3):  # PostgreSQL marks a leftover file as ready only when a checkpoint could remove it.
        recycle_wal(shop)

    history = PodShell(shop, shop.primary).run("sh", "-c", f"cat $(ls {VOLUME}/pgdata/pg_wal/*.history | tail -1)")
    at_boundary = history.count("000000\t")
    print(f"{at_boundary} timelines ended exactly at a boundary")
    assert at_boundary
    assert_every_instance_archives(shop)
    assert time.time() - recoverable_until(shop) <= MAX_AGE
    assert "recoveryGap" not in shop.status()
    assert not any("damaged-wal" in PodShell(shop, name).run("ls", VOLUME) for name in shop.instances())
    restore_latest(shop, "base", "after-crashes")


def test_segment_that_is_damaged_on_every_instance_leads_to_a_new_backup(shop):
    primary = PodShell(shop, shop.primary)
    primary.sql(SWITCH)
    write(shop)
    # Move past the first page, so that PostgreSQL does not write it again.
    segment = primary.sql("SELECT pg_walfile_name(pg_logical_emit_message(true, 'fill', repeat('x', 1 << 20)))")
    damaged_at = time.time()
    for name in shop.instances():
        instance = PodShell(shop, name)
        instance.sql("CHECKPOINT")
        instance.run("dd", "if=/dev/zero", f"of={VOLUME}/pgdata/pg_wal/{segment}", "count=1", "conv=notrunc")
    primary.sql(SWITCH)
    write(shop)
    primary.sql(SWITCH)

    gap = wait_condition(shop, "WalContinuous", "WalGap", timeout=TIMEOUT)
    assert segment in gap["message"]
    assert recoverable_until(shop) < damaged_at
    assert primary.run("ls", f"{VOLUME}/damaged-wal") == segment

    wait_condition(shop, "WalContinuous", "EarlierGap", timeout=TIMEOUT)
    assert segment in condition_of(shop, "InstanceWarnings")["message"]
    new_backup = shop.kubectl.require("Backup", shop.status()["backup"]["lastBackup"], shop.namespace)
    assert new_backup["status"]["physical"]["type"] == "full"
    write(shop)
    assert_every_instance_archives(shop)
    with pytest.raises(DevError, match=segment):
        restore_latest(shop, "base", "across-the-gap")
    restore_latest(shop, new_backup["metadata"]["name"], "after-the-gap")
