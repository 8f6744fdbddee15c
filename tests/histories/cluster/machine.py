"""The servers of a cluster's history: a namespace, a bucket, and a machine on which the command restores copies."""

from __future__ import annotations

import contextlib
import os
import secrets
from pathlib import Path

from dev.clients.kubectl import Kubectl, Object, has_condition, wait
from dev.clients.product import Cluster, Database, resource, s3_store
from dev.clusters import cluster as kubernetes
from dev.clusters.ownership import own_namespace
from matriarch.api.role import ROTATE
from tests.compat.release import Checkout
from tests.e2e.bootstrap.lost_namespace import core_object
from tests.histories import databases
from tests.histories.cluster.bucket import Bucket
from tests.histories.forking_project import ForkingProject
from tests.histories.history import History
from tests.histories.record import State, as_text
from tests.support.clock import Clock
from tests.support.postgres import Postgres, programs_of

KUBERNETES = os.environ.get("TEST_CLUSTER", "test")
NAME = "shop"  # of the cluster, and of its schedule
PATIENCE = 600.0  # seconds for one operation, beside other histories
RARELY = "0 0 1 1 *"
PINNED_VERSION = "1.6"  # of hstore, which is not the default


class ClusterDatabase:
    """Reads and writes as the application does, with the cluster's Secret. Writes pass the pooler."""

    def __init__(self, cluster: Cluster, spare: Postgres) -> None:
        self.copy_url = spare.url(database="copy")
        self._cluster = cluster
        self._spare = spare

    def sql(self, script: str) -> None:
        connect(self._cluster, f"{NAME}-app", "pooler-uri").execute(script)

    def state(self) -> State:
        return state_of(self._cluster)

    def access(self) -> object:
        return dict(self._cluster.credentials())

    def take_copy(self) -> State:
        return databases.take_copy_from(self._spare)

    def drop_replaced(self) -> None:
        """A Restore does that itself."""


def connect(cluster: Cluster, secret: str, key: str) -> Database:
    uri = cluster.kubectl.secret(secret, cluster.namespace)[key]
    return Database(uri, cluster.kubectl.resolve(uri))


def state_of(cluster: Cluster) -> State:
    return dict(cluster.database().rows(databases.DIGESTS.format(schema="public")))


class ClusterMachine:
    """The operator must be installed. Its clock cannot be moved, so every wait takes real time."""

    def __init__(self, history: History, top: Path, checkout: Checkout, cleanup: contextlib.ExitStack) -> None:
        self.history = history
        self.top = top
        self.clock = Clock(top)
        self._log = cleanup.enter_context((top / "history.log").open("w", buffering=1))
        kube = kubernetes.up(KUBERNETES)
        self.kubectl = Kubectl(kube.kubeconfig)
        self.namespace = own_namespace(self.kubectl, f"history-{secrets.token_hex(3)}", empty=True)
        cleanup.callback(self._remove_namespace)
        self.bucket = Bucket(kube.s3(), self.namespace)
        self.cluster = Cluster(self.kubectl, self.namespace, NAME)
        self.spec: Object = {
            "instances": 2,
            "size": "600Mi",
            "autoscaling": {"storage": {"maxSize": "800Mi"}, "replicas": {"maxInstances": 4}},
            "pooler": {"instances": 1},
            "parameters": {},
            "backup": {
                "stores": [s3_store("offsite", self.bucket.name, self.bucket.endpoint, "s3")],
                "walArchive": {"store": "offsite", "recoveryWindowDays": history.retention_days},
            },
        }
        self.kubectl.apply(core_object("Secret", "s3", stringData=self.bucket.keys), namespace=self.namespace)
        self.cluster.create_key()

        spare = databases.start_server(top / "spare", self.clock)
        cleanup.callback(spare.stop, crash=True)
        self.database = ClusterDatabase(self.cluster, spare)
        variables = {
            "PATH": f"{programs_of(databases.MAJOR)}:/usr/bin:/bin",
            "KUBECONFIG": str(kube.kubeconfig),
            "BACKUP_ENCRYPTION_KEY": self.kubectl.secret(f"{NAME}-backup-key", self.namespace)["key"],
            **self.bucket.administrator,
        }
        self.project = ForkingProject(top / "laptop", variables, checkout, show=self.log)
        cleanup.callback(self.project.close)

    @property
    def folder(self) -> str:
        """The cluster's folder in the bucket. A physical restore starts a new one."""
        return f"{self.namespace}/{NAME}-{self.cluster.status()['systemIdentifier']}"

    @property
    def store_options(self) -> tuple[str, ...]:
        return ("--store", f"s3://{self.bucket.name}/{self.folder}", "--endpoint", self.bucket.endpoint)

    def log(self, text: str) -> None:
        print(as_text(self.clock.now()), text, file=self._log)

    def apply(self) -> None:
        self.cluster.apply(**self.spec)
        self.await_settled()

    def apply_schedule(self, cron: str) -> None:
        spec = {
            "cluster": NAME,
            "method": "physical",
            "incremental": {"maxIncrements": 2},
            "cron": cron,
            "retention": {"count": 2},
            "drill": {"cron": RARELY},
        }
        self.kubectl.apply(resource("BackupSchedule", NAME, spec), namespace=self.namespace)

    def declare(self, rotation: int) -> None:
        """Apply the Database and the roles. A new number requests new passwords."""
        extensions = [{"name": "hstore", "version": PINNED_VERSION}]
        manifests = [resource("Database", "app", {"cluster": NAME, "extensions": extensions})]
        for name, preset in (("app", {}), ("reader", {"preset": "read-only"})):
            spec = {"cluster": NAME, "name": name, "password": {"rotateEveryDays": 30}, **preset}
            manifests.append(resource("DatabaseRole", name, spec, annotations={ROTATE: str(rotation)}))
        self.kubectl.apply(*manifests, namespace=self.namespace)

        def is_applied() -> bool:
            roles = self.kubectl.list("databaserole", self.namespace)
            requests = {role.get("status", {}).get("password", {}).get("rotationRequest") for role in roles}
            database = self.kubectl.require("databases.matriarch.dev", "app", self.namespace)
            return requests == {str(rotation)} and has_condition(database, "Ready")

        wait("the Database and the roles", is_applied, timeout=PATIENCE, poll=1)

    def await_settled(self) -> None:
        """Wait until every instance is ready, and no rollout or switchover is left to do."""

        def is_settled() -> bool:
            cluster = self.cluster.wait_ready(timeout=PATIENCE)
            return has_condition(cluster, "PoolerAvailable") and not has_condition(cluster, "Reconciling")

        wait("the end of the rollout", is_settled, timeout=PATIENCE, poll=1, show=self.cluster.describe)

    def delete(self, *arguments: str) -> None:
        self.kubectl.run("delete", *arguments, "-n", self.namespace, "--ignore-not-found", timeout=PATIENCE)

    def delete_with_volumes(self, name: str) -> None:
        self.delete("databasecluster", name)
        self.delete("pvc,lease", "-l", f"matriarch.dev/cluster={name}")

    def _remove_namespace(self) -> None:
        kinds = "databasecluster,backupschedule,backup,restore,databaserole,databases.matriarch.dev"
        self.log(self.kubectl.run("get", kinds, "-n", self.namespace))
        self.delete(kinds, "--all")
        self.kubectl.run("delete", "namespace", self.namespace, "--wait=false")
