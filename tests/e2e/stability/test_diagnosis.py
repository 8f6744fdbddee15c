"""Diagnosis in an incident: the cause of a failover, a slot that stayed behind, and the load of a busy server."""

import json
import os
import shlex
import signal
import subprocess
import sys

import pytest

from dev.clients.kubectl import wait
from dev.clients.product import Cluster
from dev.host import DevError
from dev.kubebox import cgroups
from matriarch.decide.ha.failover_cause import describe_cause
from tests.e2e.inside import PSQL, PodShell, condition_of, event_messages
from tests.postgres.monitor.monitored import Scrape

pytestmark = [pytest.mark.timeout(600), pytest.mark.beside]

BUSY = "DO $$ BEGIN LOOP PERFORM count(*) FROM (SELECT generate_series(1, 1000000)) x; END LOOP; END $$"


def json_output(cluster, verb):
    """Return the command's JSON. Its exit code is 1 if it finds a fault, such as a missing backup."""
    command = [sys.executable, "-m", "matriarch.cli.main", verb, cluster.name, "-n", cluster.namespace, "-o", "json"]
    environment = os.environ | {"KUBECONFIG": str(cluster.kubectl.kubeconfig)}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=100, check=False)
    assert result.returncode in (0, 1), result.stdout + result.stderr
    return json.loads(result.stdout)


def scrape(cluster, instance):
    path = f"/api/v1/namespaces/{cluster.namespace}/pods/{instance}:9187/proxy/metrics"
    return Scrape(cluster.kubectl.run("get", "--raw", path))


def wait_for_cause(cluster, old_primary, cause):
    expected = describe_cause(cause, old_primary)

    def is_reported():
        return cluster.status().get("lastFailoverCause") == expected or None

    wait(expected, is_reported, timeout=60, show=lambda: str(cluster.status()))
    cluster.wait_ready()


def test_failover_causes(kubectl, namespace):
    cluster = Cluster(kubectl, namespace, "causes")
    cluster.apply(resources={"requests": {"cpu": "50m"}, "limits": {"memory": "512Mi"}})
    cluster.wait_ready(timeout=240)

    old = cluster.primary
    with pytest.raises(DevError):
        PodShell(cluster, old).sql("SELECT length(repeat('private', 140000000))")
    wait_for_cause(cluster, old, "memory" if cgroups.is_v2() else "process-memory")
    assert "private" not in str([cluster.status(), event_messages(cluster, "FailedOver")])

    old = cluster.primary
    PodShell(cluster, old).signal("checkpointer", signal.SIGKILL)
    wait_for_cause(cluster, old, "process-killed")

    for options in (("--grace-period=0", "--force"), ("--wait=false",)):
        old = cluster.primary
        kubectl.run("delete", "pod", old, "-n", namespace, *options)
        wait_for_cause(cluster, old, "deleted")


def test_slot_that_stays_on_the_old_primary(kubectl, namespace):
    cluster = Cluster(kubectl, namespace, "slots")
    cluster.apply(instances=2)
    cluster.wait_ready(timeout=240)
    old = PodShell(cluster, "slots-1")
    old.sql("SELECT pg_create_logical_replication_slot('plain', 'test_decoding')")
    old.sql("SELECT pg_create_logical_replication_slot('protected', 'test_decoding', false, false, true)")

    def is_copied():
        old.sql("SELECT pg_log_standby_snapshot(), pg_replication_slot_advance('protected', pg_current_wal_lsn())")
        return (
            PodShell(cluster, "slots-2").sql("SELECT 1 FROM pg_replication_slots WHERE synced AND NOT temporary")
            or None
        )

    def warnings():
        return condition_of(cluster, "InstanceWarnings").get("message", "")

    wait("a copy of the failover slot", is_copied, timeout=120, poll=2)
    assert scrape(cluster, "slots-2").values("matriarch_replica_slot_inactive_seconds") == []
    cluster.hand_over("slots-2")
    wait("the warning", lambda: "plain" in warnings() or None, timeout=120, show=cluster.describe)
    assert "protected" not in warnings()
    checks = json_output(cluster, "doctor")["checks"]
    (check,) = (entry for entry in checks if "pg_drop_replication_slot('plain')" in entry["detail"])
    assert check["result"] == "warn"
    assert scrape(cluster, "slots-1").value("matriarch_replica_slot_inactive_seconds", slot_name="plain") > 0

    kubectl.run(*shlex.split(check["detail"].partition("kubectl ")[2]))
    wait("the end of the warning", lambda: "plain" not in warnings() or None, timeout=60, show=cluster.describe)


def test_failing_logins_and_a_wrong_checksum_reach_the_conditions(kubectl, namespace):
    cluster = Cluster(kubectl, namespace, "faults")
    cluster.apply(instances=1)
    cluster.wait_ready(timeout=240)
    shell = PodShell(cluster, "faults-1")

    def reasons():
        return [condition_of(cluster, kind).get("reason") for kind in ("LoginsSucceed", "DataIntact")]

    shell.sql("CREATE TABLE t WITH (autovacuum_enabled = false) AS SELECT generate_series(1, 1000) AS n")
    shell.sql("CREATE EXTENSION pg_buffercache")
    shell.sql("CHECKPOINT")
    shell.sql("SELECT pg_buffercache_evict(bufferid) FROM pg_buffercache WHERE relfilenode = 't'::regclass")
    file = shell.sql("SELECT current_setting('data_directory') || '/' || pg_relation_filepath('t')").strip()
    shell.run("sh", "-c", f"echo damage | dd of={file} bs=1 seek=8000 conv=notrunc")
    with pytest.raises(DevError):
        shell.sql("SELECT count(*) FROM t")
    login = "PGPASSWORD=wrong psql -h 127.0.0.1 -U app -d app -c ''"
    shell.run("sh", "-c", f"(until [ -e /tmp/stop ]; do {login}; sleep 2; done) >/dev/null 2>&1 &")
    expected = ["AuthenticationFailed", "ChecksumFailure"]
    wait("both conditions", lambda: reasons() == expected or None, timeout=180, show=cluster.describe)
    assert condition_of(cluster, "Ready")["status"] == "True"

    shell.run("touch", "/tmp/stop")
    shell.sql("SELECT pg_stat_reset()")
    wait("the end of both", lambda: reasons() == [None, None] or None, timeout=180, show=cluster.describe)


def test_diagnosis_while_clients_use_up_the_cpu_limit(kubectl, namespace):
    cluster = Cluster(kubectl, namespace, "busy")
    cluster.apply(instances=1, resources={"limits": {"cpu": "300m", "memory": "1Gi"}})
    cluster.wait_ready(timeout=240)
    wait("the monitor's first login", lambda: scrape(cluster, "busy-1").values("pg_up") == [1], timeout=60)
    epoch = cluster.epoch()
    shell = PodShell(cluster, "busy-1")
    client = shlex.join((*PSQL, "-d", "app", "-c", BUSY))
    shell.run("sh", "-c", f"for _ in $(seq 20); do {client} >/dev/null 2>&1 & done")
    wait("20 busy clients", lambda: len(shell.processes("] DO")) == 20 or None, timeout=120)
    for _ in range(3):
        activity = json_output(cluster, "activity")
        assert len(activity["statements"]) >= 20, f"{activity}\n{cluster.describe()}"
        metrics = scrape(cluster, "busy-1")
        assert metrics.value("pg_up") == 1
        assert metrics.value("pg_settings_max_connections") == 100
    assert "findings" in json_output(cluster, "insights")
    assert cluster.epoch() == epoch
