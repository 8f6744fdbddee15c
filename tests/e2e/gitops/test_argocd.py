"""Real Argo CD syncs a cluster and a schedule from Git, with the shipped Application and health script."""

from __future__ import annotations

import uuid

import pytest
import yaml

from dev.clients.kubectl import wait
from dev.clients.product import Cluster, cluster_manifest, resource, s3_store
from dev.host import PROJECT, run
from tests.e2e import argocd

pytestmark = pytest.mark.timeout(1200)

APPLICATION = "applications.argoproj.io"
BUCKET = "e2e-argocd"


class GitOps:
    """A Git repository and the Application that syncs it."""

    def __init__(self, kubectl, namespace, repository):
        self.kubectl = kubectl
        self.repository = repository
        (repository / "prod").mkdir(parents=True)
        self.git("init", "--initial-branch=main")
        _, self.application = yaml.safe_load_all((PROJECT / "manifests/argocd/application.yaml").read_text())
        spec = self.application["spec"]
        spec["source"]["repoURL"] = repository.as_uri()
        spec["destination"]["namespace"] = namespace
        spec["syncPolicy"]["automated"]["prune"] = True
        spec["syncPolicy"]["syncOptions"].remove("CreateNamespace=true")

    def git(self, *arguments):
        author = ("-c", "user.name=test", "-c", "user.email=test@example.com")
        return run("git", "-C", self.repository, *author, *arguments).strip()

    def push(self, *manifests):
        (self.repository / "prod/all.yaml").write_text(yaml.safe_dump_all(manifests))
        self.git("add", ".")
        self.git("commit", "--message=change")
        self.kubectl.apply(self.application, namespace=argocd.NAMESPACE)
        self.refresh()

    def refresh(self):
        annotation = "argocd.argoproj.io/refresh=normal"
        self.kubectl.run("annotate", APPLICATION, "databases", annotation, "--overwrite", "-n", argocd.NAMESPACE)

    def get(self):
        return self.kubectl.require(APPLICATION, "databases", argocd.NAMESPACE)

    def wait_for(self, health):
        """Wait until the newest commit is synced and has this health, and return the Application's status."""
        revision = self.git("rev-parse", "HEAD")

        def reached():
            application = self.get()
            status = application.get("status", {})
            sync = status.get("sync", {})
            is_refreshed = "argocd.argoproj.io/refresh" not in application["metadata"].get("annotations", {})
            state = (sync.get("status"), sync.get("revision"), status.get("health", {}).get("status"))
            return status if is_refreshed and state == ("Synced", revision, health) else None

        return wait(health, reached, timeout=300, show=lambda: yaml.safe_dump(self.get().get("status")))


def test_a_cluster_syncs_without_drift_and_keeps_its_data_when_pruned(
    kube_cluster, nodes, kubectl, namespace, artifacts, tmp_path
):
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    kubectl.apply(secret, namespace=namespace)
    stores = [s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])]
    shop = cluster_manifest("shop", instances=2, backup={"stores": stores}, parameters={"random_page_cost": 1.1})
    schedule = resource("BackupSchedule", "nightly", {"cluster": "shop", "cron": "@daily", "immediate": False})
    other = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "other"}}
    cluster = Cluster(kubectl, namespace, "shop")
    cluster.create_key()

    with argocd.running(kubectl, nodes.cluster.gateway_netns, artifacts):
        gitops = GitOps(kubectl, namespace, tmp_path / "repository")
        gitops.push(shop, schedule, other)
        gitops.wait_for("Progressing")
        status = gitops.wait_for("Healthy")
        health = {obj["kind"]: obj.get("health", {}).get("status") for obj in status["resources"]}
        assert health == {"DatabaseCluster": "Healthy", "BackupSchedule": "Healthy", "ConfigMap": None}
        cluster.database().execute("CREATE TABLE kept AS SELECT 42 AS n")

        # A failover is no drift: Argo CD neither sees a difference nor syncs again.
        former = cluster.primary
        kubectl.run("delete", "pod", former, "-n", namespace, timeout=120)
        wait("a new primary", lambda: cluster.primary not in ("", former), timeout=120)
        cluster.wait_ready(timeout=300)
        gitops.refresh()
        assert gitops.wait_for("Healthy")["operationState"]["startedAt"] == status["operationState"]["startedAt"]
        assert cluster.get()["metadata"]["generation"] == 1

        gitops.push(other)
        gitops.wait_for("Healthy")
        wait("the pruning", lambda: cluster.get() is None, timeout=180)
        assert len(kubectl.list("persistentvolumeclaim", namespace)) == 2

        gitops.push(shop, schedule, other)
        gitops.wait_for("Healthy")
        assert cluster.database().value("SELECT n FROM kept") == 42
