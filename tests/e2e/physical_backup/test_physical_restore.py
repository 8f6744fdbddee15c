"""Point-in-time recovery from a physical Backup and the WAL archive: to a random time, and to the latest commit."""

from __future__ import annotations

import contextlib
import random
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest

from dev.clients.kubectl import Kubectl, Object, condition, has_condition, wait
from dev.clients.product import Cluster, Database, one_shot, resource, s3_store
from dev.clusters import cluster as dev_cluster
from dev.servers import s3
from tests.e2e.aged import age_cluster
from tests.e2e.fixtures import Operator
from tests.e2e.inside import VOLUME, PodShell, wait_archived

pytestmark = [pytest.mark.timeout(1500), pytest.mark.beside]

BUCKET = "e2e-recovery"
TIMEOUT = 600.0  # seconds for each Backup and Restore, on a busy machine
MARKS = 40


@dataclass(frozen=True)
class Ledger:
    """An aged two-instance cluster with a WAL archive, a physical Backup, and rows committed one by one after it."""

    kubectl: Kubectl
    namespace: str
    server: s3.S3Server
    cluster: Cluster
    prefix: str
    backup: Object
    commits: dict[int, datetime]

    def settings(self) -> Object:
        store = s3_store("offsite", BUCKET, self.server.endpoint, "s3", self.prefix)
        return {"stores": [store], "walArchive": {"store": "offsite"}}

    def objects(self, folder: str) -> dict[str, str]:
        """Key → digest of all WAL below a cluster's folder."""
        wal_prefix = f"{self.prefix}/{folder}/wal/"
        pages = self.server.client().get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=wal_prefix)
        return {o["Key"]: o["ETag"] for page in pages for o in page.get("Contents", [])}

    def restore(self, name: str, target: str, recovery: Object, **overrides: object) -> Object:
        manifest = resource(
            "Restore",
            name,
            {
                "source": {"backup": {"name": "base"}},
                "target": {"cluster": target, "overrides": overrides},
                "recoveryTarget": recovery,
            },
        )
        return one_shot(self.kubectl, manifest, self.namespace, timeout=TIMEOUT)


def read_marks(database: Database) -> list[int]:
    return [row[0] for row in database.rows("SELECT n FROM marks ORDER BY n")]


@pytest.fixture(scope="module")
def ledger(kube_cluster: dev_cluster.KubeCluster, kubectl: Kubectl, operator: Operator) -> Iterator[Ledger]:
    server = kube_cluster.s3()
    prefix = uuid.uuid4().hex[:8]
    namespace = f"ledger-{uuid.uuid4().hex[:6]}"
    server.make_bucket(BUCKET)
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    kubectl.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})
    secret = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": secret}, namespace=namespace
    )
    cluster = Cluster(kubectl, namespace, "ledger")
    found = Ledger(kubectl, namespace, server, cluster, prefix, {}, {})
    cluster.apply(
        instances=2,
        backup=found.settings(),
        parameters={"track_commit_timestamp": "on"},
        deletionPolicy="Delete",
    )
    cluster.wait_ready(timeout=TIMEOUT)
    database = cluster.database()
    database.execute("CREATE TABLE marks (n int PRIMARY KEY); CREATE TABLE bulk AS SELECT generate_series(1, 50000) g")
    backup = age_cluster(cluster, server).backup
    for n in range(MARKS):
        database.execute(f"INSERT INTO marks VALUES ({n})")
        time.sleep(random.uniform(0, 0.2))
    commits = dict(database.rows("SELECT n, pg_xact_commit_timestamp(xmin) FROM marks"))
    wait_archived(cluster)
    yield Ledger(kubectl, namespace, server, cluster, prefix, backup, commits)
    kubectl.run("delete", "databasecluster", "--all", "-n", namespace, "--ignore-not-found", timeout=120)
    kubectl.run("delete", "namespace", namespace, "--wait=false", timeout=60)


def test_target_outside_the_recovery_window_is_rejected_and_creates_nothing(ledger: Ledger) -> None:
    late = (datetime.now(UTC) + timedelta(minutes=10)).isoformat()
    early = (min(ledger.commits.values()) - timedelta(days=1)).isoformat()
    for name, target_time, reason in (("late", late, "TargetTooLate"), ("early", early, "TargetTooEarly")):
        spec = {
            "source": {"backup": {"name": "base"}},
            "target": {"cluster": "never"},
            "recoveryTarget": {"time": target_time},
        }
        ledger.kubectl.apply(resource("Restore", name, spec), namespace=ledger.namespace)

        def ended(name: str = name) -> Object | None:
            restore = ledger.kubectl.get("Restore", name, ledger.namespace)
            return restore if has_condition(restore, "Failed") or has_condition(restore, "Complete") else None

        failed = condition(wait(f"the end of Restore {name}", ended, timeout=TIMEOUT), "Failed")
        assert failed["reason"] == reason, failed
        assert "the recovery window is" in failed["message"]
    assert ledger.kubectl.get("DatabaseCluster", "never", ledger.namespace) is None
    assert ledger.kubectl.get("pvc", "never-1", ledger.namespace) is None


@pytest.mark.core
def test_recovery_to_a_random_time_restores_exactly_the_earlier_commits(ledger: Ledger) -> None:
    first = min(ledger.commits.values())
    last = max(ledger.commits.values())
    target_time = first + (last - first) * random.random()  # differs on every run
    before = ledger.objects(ledger.backup["status"]["folder"])
    restore = ledger.restore(
        "to-a-moment", "copy", {"time": target_time.isoformat().replace("+00:00", "Z")}, instances=2
    )
    copy = Cluster(ledger.kubectl, ledger.namespace, "copy")
    database = copy.database()  # uses the password in the copy's Secret
    expected = sorted(n for n, at in ledger.commits.items() if at <= target_time)
    assert read_marks(database) == expected
    assert database.value("SELECT count(*) FROM bulk") == 50000
    status = restore["status"]
    assert status["rpoSeconds"] == 0
    assert status["rtoSeconds"] > 0
    assert [s["state"] for s in status["steps"]] == ["done"] * 6
    system = status["recovered"]["systemIdentifier"]
    assert copy.status()["systemIdentifier"] == system != ledger.backup["status"]["systemIdentifier"]
    copy.wait_ready(timeout=TIMEOUT)  # the second instance is copied from the first
    database.execute("INSERT INTO marks VALUES (1000)")
    assert read_marks(ledger.cluster.database()) == list(range(MARKS)), "the source was touched"
    folder = f"{ledger.namespace}/copy-{system}"
    wait("WAL of the copy in a folder of its own", lambda: ledger.objects(folder) or None, timeout=240)
    after = ledger.objects(ledger.backup["status"]["folder"])
    assert {k: after.get(k) for k in before} == before
    ledger.kubectl.delete("databasecluster", "copy", ledger.namespace)


def _in_place(name: str, recovery: Object) -> Object:
    spec = {
        "source": {"backup": {"name": "base"}},
        "target": {"cluster": "ledger"},
        "inPlace": {"confirm": "ledger"},
        "recoveryTarget": recovery,
    }
    return resource("Restore", name, spec)


def test_cancelled_in_place_restore_changes_nothing(ledger: Ledger) -> None:
    kubectl = ledger.kubectl
    namespace = ledger.namespace
    cluster = ledger.cluster
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute("INSERT INTO marks VALUES (500)")
    before = cluster.status()["leadership"]
    system = cluster.status()["systemIdentifier"]
    kubectl.apply(_in_place("given-up", {"to": "latest"}), namespace=namespace)

    def held() -> bool | None:
        found = kubectl.get("Restore", "given-up", namespace) or {}
        return (found.get("status") or {}).get("step") == "restore" or None

    wait("the instances to be stopped", held, timeout=TIMEOUT, show=cluster.describe)
    assert kubectl.list("pod", namespace, "matriarch.dev/cluster=ledger,app.kubernetes.io/component=database") == []
    slices = kubectl.list("endpointslice", namespace, "matriarch.dev/cluster=ledger")
    assert slices
    assert not any(
        s.get("endpoints") for s in slices if s["metadata"]["name"] in ("ledger-rw", "ledger-ro", "ledger-r")
    )
    kubectl.run("delete", "restore", "given-up", "-n", namespace, timeout=60)
    wait("the cluster to serve", lambda: cluster.status().get("primary"), timeout=TIMEOUT, show=cluster.describe)
    cluster.wait_ready(timeout=TIMEOUT)
    assert read_marks(cluster.database()) == [*range(MARKS), 500], "something that was acknowledged is missing"
    assert cluster.status()["systemIdentifier"] == system
    assert cluster.status()["leadership"]["epoch"] >= before["epoch"]
    primary = PodShell(cluster, cluster.primary)
    wait("no copy beside the data", lambda: "restored" not in primary.run("ls", VOLUME) or None, timeout=60)


def _write_until_refused(database: Database) -> int:
    """Return the last number that was acknowledged."""
    acknowledged = 0
    deadline = time.monotonic() + TIMEOUT
    with contextlib.suppress(Exception):
        while time.monotonic() < deadline:
            database.execute(f"INSERT INTO late VALUES ({acknowledged + 1})")
            acknowledged += 1
            time.sleep(0.2)
    return acknowledged


def test_in_place_recovery_restores_the_state_at_the_target_time(ledger: Ledger) -> None:
    """The cluster keeps its volumes, name and password, and the replaced data remains recoverable."""
    kubectl = ledger.kubectl
    namespace = ledger.namespace
    cluster = ledger.cluster
    target_time = sorted(ledger.commits.values())[MARKS // 2]
    expected = sorted(n for n, at in ledger.commits.items() if at <= target_time)
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute("DROP TABLE bulk")
    volumes = {c["metadata"]["name"]: c["metadata"]["uid"] for c in kubectl.list("pvc", namespace)}
    system = cluster.status()["systemIdentifier"]
    primary = cluster.primary
    epoch = cluster.status()["leadership"]["epoch"]
    cluster.database().execute("CREATE TABLE late (n int)")
    with ThreadPoolExecutor() as pool:
        last_write = pool.submit(_write_until_refused, cluster.database())
        restore = one_shot(kubectl, _in_place("undo", {"time": target_time.isoformat()}), namespace, timeout=TIMEOUT)
    status = restore["status"]
    uid = restore["metadata"]["uid"]
    assert [s["name"] for s in status["steps"]] == [
        "check",
        "verify",
        "base-backup",
        "stop-application",
        "close-door",
        "safety-backup",
        "stop-instances",
        "restore",
        "start",
        "open-door",
        "start-application",
    ]
    safety = kubectl.require("Backup", status["safetyBackup"], namespace)["status"]
    bulk = kubectl.require("Backup", f"{status['safetyBackup']}-base", namespace)["status"]
    assert (safety["phase"], safety["physical"]["parent"]) == ("Complete", bulk["id"])
    assert status["rtoSeconds"] > 0
    assert read_marks(cluster.database()) == expected
    assert cluster.database().value("SELECT count(*) FROM bulk") == 50000
    now = cluster.wait_ready(timeout=TIMEOUT)["status"]  # the replica has the old data, and is re-cloned
    assert now["systemIdentifier"] == status["recovered"]["systemIdentifier"] != system
    assert now["leadership"]["epoch"] > epoch
    assert {c["metadata"]["name"]: c["metadata"]["uid"] for c in kubectl.list("pvc", namespace)} == volumes
    cluster.database().execute("INSERT INTO marks VALUES (1000)")
    folder = f"{namespace}/ledger-{now['systemIdentifier']}"
    wait("WAL in a folder of its own", lambda: ledger.objects(folder) or None, timeout=240, show=cluster.describe)
    wait("a backup of the new data", lambda: has_condition(cluster.get(), "BackupHealthy") or None, timeout=TIMEOUT)
    base = kubectl.require("Backup", cluster.status()["backup"]["lastBackup"], namespace)
    assert (base["spec"]["method"], base["status"]["folder"]) == ("physical", folder)

    target = {"cluster": "replaced", "overrides": {"instances": 1}}
    rollback = resource("Restore", "safety", {"source": {"backup": {"name": status["safetyBackup"]}}, "target": target})
    one_shot(kubectl, rollback, namespace, timeout=TIMEOUT)
    replaced = Cluster(kubectl, namespace, "replaced").database()
    assert replaced.value("SELECT max(n) FROM late") >= last_write.result() > 0
    kubectl.delete("databasecluster", "replaced", namespace)

    kept_directory = f"pgdata.before-{uid}"
    assert kept_directory in PodShell(cluster, primary).run("ls", VOLUME)
    wait("the kept data named", lambda: has_condition(cluster.get(), "ReplacedDataKept") or None, timeout=60)
    switchover_target = next(i for i in cluster.instances() if i != cluster.primary)
    cluster.hand_over(switchover_target)
    cluster.wait_primary(switchover_target)
    assert read_marks(cluster.database()) == [*expected, 1000]
    annotation = f"matriarch.dev/forget-replaced={uid}"
    kubectl.run("annotate", "databasecluster", "ledger", "-n", namespace, annotation)
    wait(
        "the replaced data gone",
        lambda: kept_directory not in PodShell(cluster, primary).run("ls", VOLUME) or None,
        timeout=120,
    )
    wait("nothing kept", lambda: not has_condition(cluster.get(), "ReplacedDataKept") or None, timeout=60)
    cluster.wait_ready(timeout=TIMEOUT)


def test_lost_cluster_is_recovered_to_latest_under_its_old_name(ledger: Ledger) -> None:
    ledger.kubectl.delete("databasecluster", "ledger", ledger.namespace)
    for kind, name in (("pvc", "ledger-1"), ("pvc", "ledger-2"), ("lease", "ledger")):
        wait(f"{kind} {name} gone", lambda k=kind, n=name: not ledger.kubectl.get(k, n, ledger.namespace), timeout=480)
    before = ledger.objects(ledger.backup["status"]["folder"])
    restore = ledger.restore("to-the-end", "ledger", {"to": "latest"}, backup=ledger.settings())
    found = read_marks(ledger.cluster.database())
    assert found[:MARKS] == list(range(MARKS))
    assert found[MARKS:] in ([], [500]), "only the cancelled restore's test adds a row"
    status = restore["status"]
    newest = max(ledger.commits.values())
    assert status["rpoSeconds"] <= (datetime.now(UTC) - newest).total_seconds()
    assert datetime.fromisoformat(status["recovered"]["lastCommit"]) >= newest - timedelta(seconds=1)
    ledger.cluster.database().execute("INSERT INTO marks VALUES (1000)")
    folder = f"{ledger.namespace}/ledger-{status['recovered']['systemIdentifier']}"
    assert folder != ledger.backup["status"]["folder"]
    wait("WAL in a folder of its own", lambda: ledger.objects(folder) or None, timeout=240)
    assert ledger.objects(ledger.backup["status"]["folder"]) == before, "the lost cluster's archive was modified"
