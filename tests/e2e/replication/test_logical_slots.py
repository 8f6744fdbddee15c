"""Across a switchover and a failover, a logical decoding client misses no change and sees none that is later lost."""

from __future__ import annotations

import re
import signal
import subprocess
from pathlib import Path

import pytest

from bench.availability.faults import FAULTS, Victim, inject_fault
from bench.common.load import Load
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster
from dev.containers import rootfs
from tests.e2e.inside import PodShell

pytestmark = [pytest.mark.timeout(600), pytest.mark.beside]


class Consumer:
    """Runs pg_recvlogical from outside through the Service, and reconnects as a CDC connector would."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        folder.chmod(0o777)
        self.file = folder / "changes"
        address = cluster.kubectl.require("service", f"{cluster.name}-rw", cluster.namespace)["spec"]["clusterIP"]
        connection = f"host={address} dbname=app user=cdc password=cdc sslmode=require connect_timeout=2"
        loop = (
            'while :; do pg_recvlogical -d "$0" -S cdc --start -f /tmp/out/changes -s 1 -F 1 --no-loop; sleep 0.3; done'
        )
        self._log = (folder / "consumer.log").open("ab")
        self.child = subprocess.Popen(
            rootfs.ensure().command(["sh", "-c", loop, connection], binds={"/tmp/out": folder}),
            stderr=self._log,
        )

    def stop(self) -> None:
        self.child.send_signal(signal.SIGKILL)
        self.child.wait()
        self._log.close()

    def seen(self) -> list[int]:
        """Return the IDs of the inserted rows in order of arrival, without duplicates."""
        text = self.file.read_text() if self.file.exists() else ""
        return list(dict.fromkeys(int(n) for n in re.findall(r"INSERT: \w+\[\w+\]:(\d+)", text)))


def test_no_change_is_missing_after_a_switchover_and_a_failover(
    kubectl: Kubectl, namespace: str, artifacts: Path, tmp_path: Path
) -> None:
    cluster = Cluster(kubectl, namespace, "cdc")
    cluster.apply(size="600Mi")
    cluster.wait_ready(timeout=240)
    primary = PodShell(cluster, cluster.primary)
    primary.sql("CREATE ROLE cdc LOGIN REPLICATION PASSWORD 'cdc'")
    primary.sql("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', false, false, true)")
    consumer = Consumer(cluster, tmp_path / "consumer")
    try:
        with Load(cluster.database(), artifacts / "load" / "logical.log") as load:
            steady_since = load.flowing()
            _wait_for_synced_slots(cluster)
            target = next(i["name"] for i in cluster.status()["instanceStatuses"] if i["name"] != cluster.primary)
            cluster.patch({"primary": target})
            cluster.wait_primary(target)
            load.flowing()
            cluster.wait_ready(timeout=120)
            _wait_for_synced_slots(cluster)
            before = cluster.primary
            with inject_fault(FAULTS["pod-delete-now"], Victim(cluster, before, None)):
                wait(
                    "another primary", lambda: cluster.status().get("primary") not in (None, before) or None, timeout=60
                )
            load.flowing()
            load.stop()
            assert load.figures(steady_since).lost == ()
        cluster.wait_ready(timeout=180)
        stored_ids = {int(r[0]) for r in cluster.database().rows("SELECT id FROM outage_writes")}
        wait("all changes", lambda: set(consumer.seen()) >= stored_ids or None, timeout=60)
        consumed = consumer.seen()
        assert set(consumed) == stored_ids, "the consumer saw what the cluster kept and no more"
    finally:
        consumer.stop()


def _wait_for_synced_slots(cluster: Cluster) -> None:
    """Wait until every standby has a persistent, synchronized copy of the slot."""
    primary = cluster.primary
    standbys = [PodShell(cluster, i["name"]) for i in cluster.status()["instanceStatuses"] if i["name"] != primary]
    query = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'cdc' AND synced AND NOT temporary"

    def all_synced() -> bool | None:
        PodShell(cluster, primary).sql("SELECT pg_log_standby_snapshot()")
        return all(s.sql(query) == "1" for s in standbys) or None

    wait("copies of the slot", all_synced, timeout=90)
