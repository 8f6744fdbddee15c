"""The demo's steps, in order: each is a function that does one thing and says what came out.

All goes through the product's own surface: the chart, `kubectl apply`, Secrets, the write Service, the status.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from bench.faults import FAULTS, Victim, struck
from bench.figures import Figures
from bench.load import Load
from dev import cluster, dashboard, install, setup
from dev.codepal import schema
from dev.demo.compare import Compared, compare, uri_by_address
from dev.demo.display import Step
from dev.demo.laptop import Laptop
from dev.host import CACHE, DevError
from dev.kubectl import Kubectl, Object, condition, holds, wait
from dev.ownership import own_namespace
from dev.product import Cluster, one_shot, resource, s3_store
from dev.s3 import S3Server

NAME = "demo"
NAMESPACE = "codepal"
STORE = "offsite"
CREDENTIALS = "s3-credentials"
BUCKET = "codepal-backups"
BACKUP = "under-load"
MIGRATION = "codepal"
CLUSTER = "orders"
COPY = "orders-copy"


@dataclass(slots=True)
class Demo:
    """What the steps hand on to each other."""

    folder: Path
    ground: cluster.Ground = field(init=False)
    kubectl: Kubectl = field(init=False)
    image_names: dict[str, str] = field(init=False)
    s3: S3Server = field(init=False)
    seen: Figures = field(init=False)
    dashboard_url: str = field(init=False)

    @property
    def laptop(self) -> Laptop:
        return Laptop(self.folder)

    @property
    def orders(self) -> Cluster:
        return Cluster(self.kubectl, NAMESPACE, CLUSTER)

    @property
    def copy(self) -> Cluster:
        return Cluster(self.kubectl, NAMESPACE, COPY)

    def build(self, step: Step) -> None:
        """Download or build the programs and images that are not in the cache."""
        setup.prepare()
        step.result = f"cached in {CACHE}"

    def kubernetes(self, step: Step) -> None:
        """A Kubernetes of three nodes: the one that is up, or a new one."""
        self.ground = cluster.up(NAME)
        self.kubectl = Kubectl(self.ground.kubeconfig)
        nodes = self.kubectl.list("node")
        version = nodes[0]["status"]["nodeInfo"]["kubeletVersion"]
        step.result = f"{len(nodes)} nodes, Kubernetes {version}"

    def images(self, step: Step) -> None:
        """The two images on every node."""
        self.image_names = self.ground.load_images()
        step.result = ", ".join(self.image_names.values())

    def operator(self, step: Step) -> None:
        """The operator by its chart; what an earlier demo left in the namespace goes first."""
        kubectl = self.kubectl
        install.Helm(kubectl.kubeconfig).install(install.values(self.image_names))
        step.note = "removing what an earlier demo left"
        own_namespace(kubectl, NAMESPACE, empty=True)
        step.result = f"release {install.RELEASE} in namespace {install.NAMESPACE}; active: {self._active()}"

    def _active(self) -> str:
        return wait("an active operator", lambda: install.active_operator(self.kubectl) or None, timeout=60)

    def store(self, step: Step) -> None:
        """A real S3 server with an empty bucket, and a Secret with its keys."""
        self.s3 = self.ground.s3()
        self.s3.make_bucket(BUCKET)
        self.kubectl.apply(
            {
                "apiVersion": "v1",
                "kind": "Secret",
                "metadata": {"name": CREDENTIALS, "namespace": NAMESPACE},
                "stringData": {"ACCESS_KEY_ID": self.s3.access_key, "SECRET_ACCESS_KEY": self.s3.secret_key},
            }
        )
        step.result = f"bucket {BUCKET} at {self.s3.endpoint}"

    def cluster(self, step: Step) -> None:
        """Three instances of PostgreSQL: a write waits until a replica has it on disk."""
        store = s3_store(STORE, BUCKET, self.s3.endpoint, CREDENTIALS)
        started = time.monotonic()
        self.orders.apply(backup={"stores": [store]})
        found = self.orders.wait_ready(timeout=240, tick=lambda _: self._note_instances(step))
        status = found["status"]
        step.result = (
            f"{status['readyInstances']} instances of PostgreSQL {status['postgresVersion']} ready after"
            f" {time.monotonic() - started:.1f} s; primary {status['primary']}"
        )

    def _note_instances(self, step: Step) -> None:
        # Looks only now and then: a sign of life must not cost the machine what it reports about.
        if int(time.monotonic() * 2) % 4 == 0:
            told = [f"{i['name']} {i.get('state', '')}" for i in self.orders.status().get("instanceStatuses", [])]
            step.note = ", ".join(told)

    def codepal(self, step: Step) -> None:
        """Create the sample application's schema and rows in a SQLite file."""
        step.result = self.laptop.create_database()

    def file_backup(self, step: Step) -> None:
        """Back up that file to a directory."""
        step.result = self.laptop.back_up()

    def move(self, step: Step) -> None:
        """Move the file's rows into the cluster, as the owner that the cluster's Secret names."""
        database = self.orders.database()
        database.value("SELECT 1")  # Waits until the write Service leads to the primary.
        step.result = self.laptop.move_to(uri_by_address(database))

    def migrate(self, step: Step) -> None:
        """Deploy the next release's migration with a Migration resource, which backs up and rehearses first."""
        files = [*schema.migrations(), *schema.migrations(schema.NEXT_RELEASE)]
        data = {f"{file.name}.sql": file.sql for file in files}
        config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": MIGRATION}, "data": data}
        spec = {"cluster": CLUSTER, "source": {"configMap": {"name": MIGRATION}}, "rehearse": True}
        self.kubectl.apply(config_map, resource("Migration", MIGRATION, spec), namespace=NAMESPACE)

        def finished() -> Object | None:
            found = self.kubectl.need("migration", MIGRATION, NAMESPACE)
            step.note = condition(found, "Ready").get("reason", "")
            return found if holds(found, "Ready") or holds(found, "Stalled") else None

        found = wait(f"the end of Migration {MIGRATION}", finished, timeout=300)
        if not holds(found, "Ready"):
            raise DevError(f"Migration {MIGRATION} failed: {condition(found, 'Ready').get('message')}")
        status = found["status"]
        (rehearsed,), (deployed,) = status["rehearsal"], status["deployed"]
        step.result = (
            f"{deployed['name']} deployed in {deployed['milliseconds']} ms\n"
            f"on the restored backup: {rehearsed['milliseconds']} ms, {rehearsed['lock']},"
            f" lost: {', '.join(rehearsed.get('lost', ())) or 'nothing'}"
        )

    def schedule(self, step: Step) -> None:
        """A schedule that backs up to S3 every night and keeps 30 days."""
        kubectl = self.kubectl
        spec = {"cluster": CLUSTER, "cron": "0 2 * * *", "timeZone": "Europe/Berlin", "retention": {"days": 30}}
        kubectl.apply(resource("BackupSchedule", "nightly", spec), namespace=NAMESPACE)

        def next_run() -> str | None:
            found = kubectl.get("backupschedule", "nightly", NAMESPACE) or {}
            due: str | None = found.get("status", {}).get("nextRun")
            return due

        step.result = f"nightly, next at {wait('the next run', next_run, timeout=30)}"

    @contextlib.contextmanager
    def load(self, step: Step) -> Iterator[Load]:
        """Four clients write through the write Service as long as the block lasts."""
        with Load(self.orders.database(), self.folder / "load.log") as load:
            load.flowing(more=400)
            step.result = "four connections, a row every 10 ms each, by the Secret's plain uri"
            yield load

    def backup(self, step: Step, load: Load) -> None:
        """A backup while the clients write."""
        before = load.acknowledged()
        manifest = resource("Backup", BACKUP, {"cluster": CLUSTER})
        found = one_shot(self.kubectl, manifest, NAMESPACE, timeout=240, tick=lambda _: self._note(step, manifest))
        status = found["status"]
        step.result = (
            f"{status['backupName']}\n"
            f"{_size(status.get('sizeBytes'))} as {_size(status.get('storedBytes'))} compressed and encrypted,"
            f" read from {status.get('instance', 'a replica')};"
            f" {load.acknowledged() - before:,} writes acknowledged meanwhile"
        )

    def _note(self, step: Step, manifest: Object) -> None:
        if int(time.monotonic() * 2) % 4 == 0:
            found = self.kubectl.get(manifest["kind"], manifest["metadata"]["name"], NAMESPACE) or {}
            status = found.get("status", {})
            progress = status.get("progress", {})
            told = (status.get("step"), progress.get("step"), progress.get("message"))
            step.note = ", ".join(dict.fromkeys(str(word) for word in told if word))

    def kill(self, step: Step, load: Load) -> None:
        """SIGKILL for the primary's postmaster, under the load; then every acknowledged write is looked for."""
        before = self.orders.primary
        fault = FAULTS["postmaster-kill"]
        with struck(fault, Victim(self.orders, before, self.ground.nodes)) as blow:
            step.note = f"the postmaster of {before} was killed with -9"
            load.flowing(more=400, timeout=60)
        self.orders.wait_ready(timeout=180)
        load.flowing(more=200, timeout=60)
        load.stop()
        self.seen = seen = load.figures(blow)
        if seen.lost:
            raise DevError(
                f"{len(seen.lost)} acknowledged writes are missing: this must never happen; please report it"
            )
        step.result = (
            f"longest time without an acknowledged write: {seen.gap.seconds:.2f} s;"
            f" acknowledged writes missing: {len(seen.lost)} of {seen.acknowledged:,}\n"
            f"primary before {before}, after {self.orders.primary}; all three instances are whole again"
        )

    def restore(self, step: Step) -> None:
        """That backup into a second cluster."""
        spec = {
            "source": {"backup": {"name": BACKUP}},
            "target": {"cluster": COPY, "overrides": {"instances": 1}},
        }
        manifest = resource("Restore", COPY, spec)
        found = one_shot(self.kubectl, manifest, NAMESPACE, timeout=300, tick=lambda _: self._note(step, manifest))
        self.copy.wait_ready(timeout=120)
        told = found["status"].get("verification", {})
        step.result = (
            f"into {COPY}: {told.get('tables')} tables, {told.get('rows', 0):,} rows, amcheck {told.get('amcheck')}"
        )

    def comparison(self, step: Step) -> None:
        """Every table of the second cluster against the backup's manifest, counted and hashed anew by this program."""
        backup = self.kubectl.need("backup", BACKUP, NAMESPACE)
        key = self.kubectl.secret(f"{CLUSTER}-backup-key", NAMESPACE)["key"]
        seen: list[Compared] = compare(self.s3.client(), BUCKET, backup["status"], key, self.copy.database())
        differing = [one for one in seen if not one.equal]
        if differing:
            raise DevError(
                "these tables differ from the backup's manifest: " + ", ".join(str(one) for one in differing)
            )
        width = max(len(one.table) for one in seen)
        lines = [
            f"{len(seen)} tables, {sum(one.rows for one in seen):,} rows: every count and every hash is the manifest's"
        ]
        lines += [f"  {one.table:<{width}} {one.rows:>8,} rows  {one.hash}" for one in seen]
        step.result = "\n".join(lines)

    def dashboard(self, step: Step) -> None:
        """Create an account for the dashboard, and read the cluster's insights with it."""
        token = dashboard.create_token(self.orders, "admin")
        self.dashboard_url = dashboard.url(self.orders)
        report = wait("insights", lambda: dashboard.get(self.orders, token, "insights"), timeout=90, poll=2)
        step.result = f"{len(report['queries'])} statements analyzed, {len(report['findings'])} findings"


def _size(count: int | None) -> str:
    return "?" if count is None else f"{count / 1e6:.1f} MB"
