"""A replica is added to a busy cluster. See also tests/postgres/agent/test_clone_busy_source.py."""

from __future__ import annotations

import os
import signal

import pytest

from bench.common.processes import pod_processes
from dev.clients.kubectl import wait
from dev.clients.product import Cluster
from tests.e2e.inside import PSQL, VOLUME, PodShell, event_messages

pytestmark = [pytest.mark.timeout(600, func_only=True), pytest.mark.usefixtures("nodes")]

SEGMENTS = 21  # over five times the slot's limit
ROWS = 15000  # one page each, so that the verification lasts long enough to be caught


def test_clone_outlasts_the_slot_limit_and_takes_over(kubectl, namespace, operator):
    cluster = Cluster(kubectl, namespace, "busy")
    cluster.apply(size="2Gi", instances=1, parameters={"max_slot_wal_keep_size": "64MB"})
    cluster.wait_ready(timeout=240)
    primary = PodShell(cluster, "busy-1")
    replica = PodShell(cluster, "busy-2")
    primary.sql(f"CREATE TABLE t WITH (fillfactor = 10) AS SELECT repeat('x', 500) FROM generate_series(1, {ROWS})")

    def replica_uid():
        pods = (pod["metadata"] for pod in kubectl.list("pod", namespace))
        return next((pod["uid"] for pod in pods if pod["name"] == replica.instance), None)

    def verifier():
        return next((p.pid for p in pod_processes(uid) if p.name in ("pg_verifybackup", "initdb")), None)

    cluster.patch({"instances": 2})
    uid = wait("the replica's Pod", replica_uid, timeout=120, show=cluster.describe)
    pid = wait("the clone's verification", verifier, timeout=180, poll=0.01, show=cluster.describe)
    os.kill(pid, signal.SIGSTOP)
    first = primary.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")
    segment = ("INSERT INTO t VALUES ('x')", "SELECT pg_switch_wal()", "CHECKPOINT", "SELECT pg_sleep(0.8)")
    statements = ("SET synchronous_commit = local", *segment * SEGMENTS)
    primary.run(*PSQL, "-d", "app", *(f"--command={statement}" for statement in statements), timeout=200)
    assert first not in primary.sql("SELECT name FROM pg_ls_waldir()")
    os.kill(pid, signal.SIGCONT)

    cluster.wait_ready(timeout=180)
    assert event_messages(cluster, "ReplicaCopied") == []
    # The replica streams as soon as the slot is free. The agent meanwhile syncs the last segments, and then cleans up.
    wait("the spool's removal", lambda: "pgdata.spool" not in replica.run("ls", VOLUME) or None, timeout=30)
    cluster.hand_over(replica.instance)
    cluster.wait_primary(replica.instance)
    cluster.wait_ready()
    assert replica.sql("SELECT count(*) FROM t") == str(ROWS + SEGMENTS)
    assert event_messages(cluster, "FailedOver") == []
