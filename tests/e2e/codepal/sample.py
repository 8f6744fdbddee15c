"""Render CodePal's overlays, provide what the quickstart needs, and judge the result."""

import os
import shlex
import shutil
import sys
import tempfile
import uuid
from datetime import UTC, datetime
from pathlib import Path

import yaml

from dev.clients.kubectl import wait
from dev.codepal.schema import OVERLAYS
from dev.host import PROJECT
from dev.servers import s3
from dev.toolchain import programs
from matriarch.decide.health.cluster import assess_cluster
from tests.monitoring.engine import alerting_rules
from tests.monitoring.prometheus import run_prometheus, scrape_job

TIMEOUT = 420
STEPS = {"development": "2 3 5 6 8 9", "production": "2 4 5 6 7 8 9"}


def render(kubectl, overlay, name="codepal"):
    """Return the overlay's objects without a namespace, for an application with this name."""
    text = kubectl.run("kustomize", OVERLAYS / overlay).replace("codepal", name)
    objects = list(yaml.safe_load_all(text))
    for manifest in objects:
        del manifest["metadata"]["namespace"]
    return objects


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
    command = home / "bin/matriarch"
    command.parent.mkdir()
    program = shlex.join(["env", f"PYTHONPATH={PROJECT / 'operator'}", sys.executable, "-m", "matriarch.cli.main"])
    command.write_text(f'#!/bin/sh\nexec {program} "$@"\n')
    command.chmod(0o755)
    return {
        "HOME": str(home),
        "PATH": f"{command.parent}:{programs.BIN}:{os.environ['PATH']}",
        "KUBECONFIG": str(shutil.copy(kubectl.kubeconfig, home / "kubeconfig")),
    }


def sql(cluster, statement):
    """Run a statement in the application's Pod, and return its lines."""
    command = ("deploy/codepal-web", "-n", cluster.namespace, "--", "python", "codepal.py", statement)
    return cluster.kubectl.run("exec", *command).splitlines()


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
