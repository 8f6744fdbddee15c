"""Render CodePal's overlays, provide what the quickstart needs, and judge the result."""

import contextlib
import os
import shutil
import tempfile
import uuid
from datetime import UTC, datetime
from pathlib import Path

import yaml

from dev.applications.codepal import Api, ApiError
from dev.clients.kubectl import wait
from dev.codepal.schema import OVERLAYS
from dev.servers import s3
from dev.toolchain import programs
from matriarch.decide.health.cluster import assess_cluster
from tests.monitoring.engine import alerting_rules
from tests.monitoring.prometheus import run_prometheus, scrape_job
from tests.support.tutorial import install_command

TIMEOUT = 420
STEPS = {"development": "2 3 5 6 8 9", "production": "2 4 5 6 7 8 9"}


def render(kubectl, overlay, name="codepal", *, components=()):
    """Return the overlay's objects without a namespace, for an application with this name."""
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(OVERLAYS, folder, ignore=shutil.ignore_patterns("app"), dirs_exist_ok=True)
        with Path(folder, overlay, "kustomization.yaml").open("a") as kustomization:
            yaml.safe_dump({"components": [f"../{component}" for component in components]}, kustomization)
        text = kubectl.run("kustomize", Path(folder, overlay))
    objects = list(yaml.safe_load_all(text.replace("codepal", name)))
    for manifest in objects:
        del manifest["metadata"]["namespace"]
    return objects


def prepare(overlay, cluster, image, kube_cluster, *, components=()):
    """Return the overlay's objects with what a user adds: the image, and for production a bucket and its key."""
    objects = render(cluster.kubectl, overlay, components=components)
    only(objects, "Deployment")["spec"]["template"]["spec"]["containers"][0]["image"] = image
    if overlay == "production":
        _add_bucket(objects, kube_cluster.s3())
        cluster.create_key()
    return objects


def _add_bucket(objects, server):
    bucket = new_bucket(server)
    (store,) = only(objects, "DatabaseCluster")["spec"]["backup"]["stores"]
    store["s3"] |= {"bucket": bucket["S3_BUCKET"], "endpoint": server.endpoint}
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    objects.append({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "codepal-s3"}, "stringData": keys})


def only(objects, kind):
    (found,) = (manifest for manifest in objects if manifest["kind"] == kind)
    return found


def new_bucket(server):
    """Create a bucket, and return the quickstart's variables for it."""
    name = f"codepal-{uuid.uuid4().hex[:8]}"
    server.make_bucket(name)
    return {
        "S3_BUCKET": name,
        "S3_REGION": s3.REGION,
        "S3_ENDPOINT": server.endpoint,
        "S3_ACCESS_KEY": server.access_key,
        "S3_SECRET_KEY": server.secret_key,
    }


def user_environment(kubectl, home):
    """Return the variables of a user who has a kubeconfig of their own, kubectl and the command."""
    return {
        "HOME": str(home),
        "PATH": f"{install_command(home)}:{programs.BIN}:{os.environ['PATH']}",
        "KUBECONFIG": str(shutil.copy(kubectl.kubeconfig, home / "kubeconfig")),
    }


def in_application(cluster, *command):
    """Run a command in the application's Pod, and return its lines."""
    return cluster.kubectl.run("exec", "deploy/codepal-web", "-n", cluster.namespace, "--", *command).splitlines()


def sql(cluster, statement):
    return in_application(cluster, "node", "sql.js", statement)


def application_api(cluster):
    """Return a client of the application's Service, once that answers."""
    service = cluster.kubectl.require("service", "codepal-web", cluster.namespace)
    api = Api(f"http://{service['spec']['clusterIP']}")

    def answers():
        with contextlib.suppress(OSError, ApiError):
            return api.request("/health")

    wait("the application", answers, timeout=TIMEOUT, poll=1, show=cluster.describe)
    return api


def wait_for(cluster, condition, *resources):
    options = (f"--for=condition={condition}", f"--timeout={TIMEOUT}s", "-n", cluster.namespace)
    cluster.kubectl.run("wait", *options, *resources, timeout=TIMEOUT + 30)


def wait_until_sound(cluster):
    def assessment():
        return assess_cluster(cluster.get(), datetime.now(UTC))

    def is_sound():
        current = assessment()
        return not current.problems and current.loss_seconds is not None and current.loss_seconds < 300

    wait("a cluster without problems", is_sound, timeout=TIMEOUT, poll=1, show=lambda: str(assessment()))


def matching_alerts(cluster, operator, artifacts):
    """Return the alerts whose expressions match in a real Prometheus, even if they would fire only later."""
    jobs = [
        scrape_job(cluster.kubectl, "podmonitor.yaml", operator.namespace),
        scrape_job(cluster.kubectl, "podmonitor-databases.yaml", cluster.namespace),
    ]
    targets = sum(len(job["static_configs"]) for job in jobs)
    has_samples = f'matriarch_objectives_missed{{namespace="{cluster.namespace}"}} and on () sum(up) == {targets}'
    with run_prometheus(Path(tempfile.mkdtemp(prefix="prometheus-", dir=artifacts)), jobs, []) as prometheus:
        wait("the first scrape", lambda: prometheus.query(has_samples), timeout=60, show=prometheus.describe)
        return {
            rule.alert
            for rule in alerting_rules()
            for labels in prometheus.query(rule.spec["expr"])
            if labels.get("namespace") == cluster.namespace
        }
