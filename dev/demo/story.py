"""The demo's steps, in order. Each method does one thing and reports its result.

The steps use only what a user has: the chart, kubectl, the `matriarch` command, Secrets and the resources' status.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from bench.common.write_gaps import Figures
from dev import setup
from dev.clients import dashboard
from dev.clients.kubectl import Kubectl, Object, condition, has_condition, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters import cluster, install
from dev.clusters.ownership import own_namespace
from dev.codepal import schema
from dev.containers import images
from dev.demo import NAME, NAMESPACE, mistake, s3_servers, tunnels
from dev.demo.compare import compare
from dev.demo.display import Step
from dev.demo.laptop import Laptop
from dev.demo.load import Load
from dev.demo.store import SECRET, Store
from dev.host import CACHE, DevError, run_parallel, say

STORE = "offsite"
BUCKET = "codepal-backups"
BACKUP = "under-load"
MIGRATION = "codepal"
CLUSTER = "orders"
COPY = "orders-copy"


@dataclass(slots=True)
class Demo:
    """The state shared by the steps."""

    folder: Path
    kube_cluster: cluster.KubeCluster = field(init=False)
    kubectl: Kubectl = field(init=False)
    image_names: dict[str, str] = field(init=False)
    seen: Figures = field(init=False)

    @property
    def laptop(self) -> Laptop:
        return Laptop(self.folder)

    @property
    def orders(self) -> Cluster:
        return Cluster(self.kubectl, NAMESPACE, CLUSTER)

    @property
    def copy(self) -> Cluster:
        return Cluster(self.kubectl, NAMESPACE, COPY)

    @property
    def s3(self) -> Store:
        return Store(self.kubectl, NAMESPACE)

    def build(self, step: Step) -> None:
        """Download or build the programs and images that are not in the cache."""
        selection = cluster.selected()
        if selection == "kubebox":
            fetch_s3_server = partial(setup.at_low_priority, s3_servers.for_kubebox)
            run_parallel(fetch_s3_server, partial(setup.prepare, extra_image=s3_servers.kubebox_image))
        elif selection == "kind":
            for recipe in images.RECIPES.values():
                images.build(recipe)
        # For an existing cluster, only the nodes tell which images to build.
        step.result = "none needed yet" if selection == "existing" else f"cached in {CACHE}"

    def kubernetes(self, step: Step) -> None:
        """Start the cluster unless it is running."""
        self.kube_cluster = cluster.up(NAME)
        self.kubectl = Kubectl(self.kube_cluster.kubeconfig)
        nodes = self.kubectl.list("node")
        version = nodes[0]["status"]["nodeInfo"]["kubeletVersion"]
        context = self.kubectl.run("config", "current-context").strip()
        step.result = f"{context}: {len(nodes)} nodes, Kubernetes {version}"

    def images(self, step: Step) -> None:
        """Load both images onto every node."""
        self.image_names = self.kube_cluster.load_images()
        step.result = ", ".join(self.image_names.values())

    def operator(self, step: Step) -> None:
        """Install the operator's chart, and clear the namespace of an earlier demo."""
        kubectl = self.kubectl
        say("waiting for the operator's Pods")
        install.Helm(kubectl.kubeconfig).install(install.values(self.image_names))
        say("removing what an earlier demo left")
        own_namespace(kubectl, NAMESPACE, empty=True, **{"pod-security.kubernetes.io/enforce": "restricted"})
        say("waiting for the operator's leader election")
        step.result = f"release {install.RELEASE} in namespace {install.NAMESPACE}; active: {self._active()}"

    def _active(self) -> str:
        return wait("an active operator", lambda: install.active_operator(self.kubectl) or None, timeout=60)

    def store(self, step: Step) -> None:
        """Start an S3 server in a Pod, with an empty bucket and a Secret with its keys."""
        server = s3_servers.VERSITYGW
        if self.kube_cluster.kind == "kubebox":
            server = s3_servers.for_kubebox()
            self.kube_cluster.load(server.local_image())
        self.s3.start(server, BUCKET)
        step.result = f"bucket {BUCKET} at {self.s3.endpoint}"

    def cluster(self, step: Step) -> None:
        """Three instances of PostgreSQL: a write waits until a replica has it on disk."""
        store = s3_store(STORE, BUCKET, self.s3.endpoint, SECRET)
        started = time.monotonic()
        self.orders.apply(backup={"stores": [store], "walArchive": {"enabled": True}})
        ready_cluster = self.orders.wait_ready(timeout=240, tick=lambda _: self._note_instances(step))
        status = ready_cluster["status"]
        step.result = (
            f"{status['readyInstances']} instances of PostgreSQL {status['postgresVersion']} ready after"
            f" {time.monotonic() - started:.1f} s; primary {status['primary']}"
        )

    def _note_instances(self, step: Step) -> None:
        # Poll only on some ticks, so that progress reports do not slow the machine down.
        if int(time.monotonic() * 2) % 4 == 0:
            states = [f"{i['name']} {i.get('state', '')}" for i in self.orders.status().get("instanceStatuses", [])]
            step.note = ", ".join(states)

    def codepal(self, step: Step) -> None:
        """Create the sample application's schema and rows in a SQLite file."""
        step.result = self.laptop.create_database()

    def file_backup(self, step: Step) -> None:
        """Back up that file to a directory."""
        step.result = self.laptop.back_up()

    def move(self, step: Step) -> None:
        """Move the file's rows into the cluster, as the owner that the cluster's Secret names."""
        with tunnels.to_primary(self.orders) as uri:
            step.result = self.laptop.move_to(uri)

    def migrate(self, step: Step) -> None:
        """Deploy the next release's migration with a Migration resource, which backs up and rehearses first."""
        files = [*schema.migrations(), *schema.migrations(schema.NEXT_RELEASE)]
        data = {f"{file.name}.sql": file.sql for file in files}
        config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": MIGRATION}, "data": data}
        # A migration that only adds to the schema would not be rehearsed by default.
        spec = {"cluster": CLUSTER, "source": {"configMap": {"name": MIGRATION}}, "rehearse": True}
        self.kubectl.apply(config_map, resource("Migration", MIGRATION, spec), namespace=NAMESPACE)

        def finished() -> Object | None:
            migration = self.kubectl.require("migration", MIGRATION, NAMESPACE)
            step.note = condition(migration, "Ready").get("reason", "")
            return migration if has_condition(migration, "Ready") or has_condition(migration, "Stalled") else None

        migration = wait(f"the end of Migration {MIGRATION}", finished, timeout=300)
        if not has_condition(migration, "Ready"):
            raise DevError(f"Migration {MIGRATION} failed: {condition(migration, 'Ready').get('message')}")
        status = migration["status"]
        (rehearsed,) = status["rehearsal"]
        (deployed,) = status["deployed"]
        step.result = (
            f"{deployed['name']} deployed in {deployed['milliseconds']} ms\n"
            f"on the restored backup: {rehearsed['milliseconds']} ms, {rehearsed['lock']},"
            f" lost: {', '.join(rehearsed.get('lost', ())) or 'nothing'}"
        )

    def schedule(self, step: Step) -> None:
        """A schedule that backs up to S3 every night and keeps 30 days."""
        kubectl = self.kubectl
        spec = {"cluster": CLUSTER, "cron": "0 2 * * *", "timeZone": "Europe/Berlin", "retention": {"days": 30}}
        kubectl.apply(resource("BackupSchedule", "nightly", spec | {"immediate": False}), namespace=NAMESPACE)

        def next_run() -> str | None:
            schedule = kubectl.get("backupschedule", "nightly", NAMESPACE) or {}
            due: str | None = schedule.get("status", {}).get("nextRun")
            return due

        step.result = f"nightly, next at {wait('the next run', next_run, timeout=30)}"

    def start_load(self, step: Step, load: Load) -> None:
        """Start four clients that write through the write Service."""
        load.start(self.image_names["operator"])
        load.wait_for_writes(400)
        step.result = "four connections from a Pod, a row every 10 ms each, by the Secret's plain uri"

    def backup(self, step: Step, load: Load) -> None:
        """A backup while the clients write."""
        before = load.acknowledged()
        manifest = resource("Backup", BACKUP, {"cluster": CLUSTER})
        backup = one_shot(self.kubectl, manifest, NAMESPACE, timeout=240, tick=lambda _: self._note(step, manifest))
        status = backup["status"]
        step.result = (
            f"{status['backupName']}\n"
            f"{_size(status.get('sizeBytes'))} as {_size(status.get('storedBytes'))} compressed and encrypted,"
            f" read from {status.get('instance', 'a replica')};"
            f" {load.acknowledged() - before:,} writes acknowledged meanwhile"
        )

    def _note(self, step: Step, manifest: Object) -> None:
        if int(time.monotonic() * 2) % 4 == 0:
            current = self.kubectl.get(manifest["kind"], manifest["metadata"]["name"], NAMESPACE) or {}
            status = current.get("status", {})
            progress = status.get("progress", {})
            details = (status.get("step"), progress.get("step"), progress.get("message"))
            step.note = ", ".join(dict.fromkeys(str(word) for word in details if word))

    def kill(self, step: Step, load: Load) -> None:
        """Kill the primary's postmaster under load, then verify every acknowledged write."""
        before = self.orders.primary
        fault = load.now()
        script = 'kill -9 "$(head -n 1 "$1")"'
        pid_file = f"{self.orders.volume}/pgdata/postmaster.pid"
        self.kubectl.run("exec", before, "-n", NAMESPACE, "-c", "postgres", "--", "sh", "-c", script, "sh", pid_file)
        say("waiting for writes to resume")
        load.wait_for_writes(400)
        say(f"waiting for {before} to recover")
        self.orders.wait_ready(timeout=180)
        load.wait_for_writes(200)
        say("looking up every acknowledged write")
        self.seen = seen = load.measure(fault)
        if seen.lost:
            raise DevError(
                f"{len(seen.lost)} acknowledged writes are missing: this must never happen; please report it"
            )
        step.result = (
            f"longest time without an acknowledged write: {seen.gap.seconds:.2f} s;"
            f" acknowledged writes missing: {len(seen.lost)} of {seen.acknowledged:,}\n"
            f"primary before {before}, after {self.orders.primary}; all three instances are ready again"
        )

    def restore(self, step: Step) -> None:
        """Restore the backup into a second cluster."""
        spec = {
            "source": {"backup": {"name": BACKUP}},
            "target": {"cluster": COPY, "overrides": {"instances": 1}},
        }
        manifest = resource("Restore", COPY, spec)
        restore = one_shot(self.kubectl, manifest, NAMESPACE, timeout=300, tick=lambda _: self._note(step, manifest))
        self.copy.wait_ready(timeout=120)
        verification = restore["status"].get("verification", {})
        step.result = (
            f"into {COPY}: {verification.get('tables')} tables,"
            f" {verification.get('rows', 0):,} rows, amcheck {verification.get('amcheck')}"
        )

    def comparison(self, step: Step) -> None:
        """Count and hash every table of the second cluster, and compare it with the backup's manifest."""
        backup = self.kubectl.require("backup", BACKUP, NAMESPACE)
        key = self.kubectl.secret(f"{CLUSTER}-backup-key", NAMESPACE)["key"]
        with self.s3.client() as client, tunnels.to_primary(self.copy) as uri:
            seen = compare(client, BUCKET, backup["status"], key, uri)
        differing = [entry for entry in seen if not entry.equal]
        if differing:
            raise DevError(
                "these tables differ from the backup's manifest: " + ", ".join(str(entry) for entry in differing)
            )
        width = max(len(entry.table) for entry in seen)
        row_count = sum(entry.rows for entry in seen)
        lines = [f"{len(seen)} tables, {row_count:,} rows: every count and every hash is the manifest's"]
        lines += [f"  {entry.table:<{width}} {entry.rows:>8,} rows  {entry.hash}" for entry in seen]
        step.result = "\n".join(lines)

    def undo(self, step: Step) -> None:
        """Delete all projects by mistake, and undo that transaction."""
        step.result = mistake.delete_and_undo(self.orders)

    def dashboard(self, step: Step) -> None:
        """Create an account for the dashboard, and read the cluster's insights with it."""
        token = dashboard.create_token(self.orders, "admin")

        def insights() -> Object | None:
            # kubectl can end a port-forward when one of its connections closes, so each request gets its own.
            with tunnels.to_service(self.kubectl, install.NAMESPACE, dashboard.SERVICE, 443) as port:
                return dashboard.get(self.orders, token, "insights", address=(tunnels.HOST, port))

        report = wait("insights", insights, timeout=90, poll=2)
        step.result = f"{len(report['queries'])} statements analyzed, {len(report['findings'])} findings"


def _size(count: int | None) -> str:
    return "?" if count is None else f"{count / 1e6:.1f} MB"
