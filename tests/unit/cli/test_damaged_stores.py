"""One table of damaged stores goes through every command, route, condition and metric that reports backup health."""

import asyncio
import json
import os
import time
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from typer.testing import CliRunner

from matriarch.backup.postgresql.wal_archive.maintenance import maintain_store
from matriarch.cli.kubernetes.backups import render_backups
from matriarch.cli.kubernetes.cluster import render_status
from matriarch.cli.main import build_app
from matriarch.controller.backup.reconcile import reconcile_cluster_backups
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.decide.backup.failed_checks import Depth
from matriarch.jobs.result import Result
from matriarch.local.configuration import BackupPolicy, Settings
from matriarch.repository import expire
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest_body import Lineage
from matriarch.repository.spec import LocalStore, Retention, StoreSpec
from matriarch.serve.backend import LocalBackend
from matriarch.serve.sqlite import SqliteDatabase
from matriarch.web import health, responses
from matriarch.web.backend import Selection
from matriarch.web.kubernetes import clusters
from matriarch.web.kubernetes.recovery import recovery
from tests.sqlite.support import execute
from tests.support.doctor import backup_checks
from tests.unit.support import backups_namespace as kubernetes
from tests.unit.support.predecessors import PHYSICAL
from tests.unit.support.stored_backups import add_backup, backup_ids, fail_check, store

__all__ = ["store"]

KEY_BYTES = os.urandom(32)
KEY = Kek.of(KEY_BYTES)


@dataclass(frozen=True)
class Case:
    """Damage to a store with the backups `old`, `full` and `newest`, the last being an increment on `full`."""

    damage: str
    of: str = "newest"
    good: tuple[str, ...] = ("old", "full")
    is_healthy: bool = False


ALL = ("old", "full", "newest")
CASES = [
    Case("none", good=ALL, is_healthy=True),
    Case("deleted data"),
    Case("truncated data"),
    Case("failed verification"),
    Case("failed drill"),
    Case("bad pages"),
    Case("damaged manifest"),
    Case("deleted data", of="full", good=("old",)),
    Case("failed drill", of="full", good=("old",)),
    Case("deleted manifest", of="full", good=("old",)),
    Case("failed verification", of="old", good=("full", "newest"), is_healthy=True),
    Case("missing WAL", good=ALL),
]


def run(*arguments):
    result = CliRunner().invoke(build_app(), [*arguments, "-o", "json"], env={"BACKUP_ENCRYPTION_KEY": KEY_BYTES.hex()})
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    print(result.stderr)
    return result.exit_code, json.loads(result.stdout or "null")


def create_damaged_store(store, root: Path, case):
    backups = {
        name: add_backup(store, age, key=KEY, kind="physical", physical=PHYSICAL)
        for name, age in (("old", 0.3), ("full", 0.2))
    }
    full = backups["full"]
    link = Lineage(type="incremental", parent=full.body.id, parent_sha256=full.sha256, full=full.body.id, increments=1)
    pages = "suspect" if case.damage == "bad pages" else "passed"
    backups["newest"] = add_backup(
        store, 0.1, key=KEY, kind="physical", physical=replace(PHYSICAL, lineage=link, pages=pages)
    )
    for number in (2, 4) if case.damage == "missing WAL" else (2, 3, 4):
        key = f"wal/00000001/00000001{number:016X}.zst.enc"
        store.put(key, b"wal")
        stored_at = time.time() - 3600 + 60 * number
        os.utime(root / key, (stored_at, stored_at))
    victim = backups[case.of]
    data = root / victim.body.object.path
    match case.damage:
        case "deleted data":
            data.unlink()
        case "truncated data":
            data.write_bytes(data.read_bytes()[:-1])
        case "failed verification":
            fail_check(store, victim)
        case "failed drill":
            fail_check(store, victim, Depth.DRILL)
        case "damaged manifest":
            (root / victim.key).write_bytes(b"{")
        case "deleted manifest":
            (root / victim.key).unlink()
    return backups


@pytest.fixture(autouse=True)
def next_backup_would_succeed(monkeypatch, tmp_path):
    """These stores have no real server. `tests/project_recovery` covers the preconditions of the next backup."""
    execute(tmp_path / "orders.db", "CREATE TABLE t (id)")
    monkeypatch.setattr("matriarch.serve.backups.check_next_backup", AsyncMock())
    monkeypatch.setattr("matriarch.cli.standalone.doctor.check_next_backup", AsyncMock())


async def serve(root):
    settings = Settings(
        "postgresql:///orders", (StoreSpec(local=LocalStore(path=str(root))),), BackupPolicy(cron=None, keys=(KEY,))
    )
    database = SqliteDatabase(root.with_name("orders.db"))
    database.engine = "postgresql"  # The file stands in for the server that the backups are from.
    backend = LocalBackend(settings, database, Mock())
    selection = Selection()
    return (
        await backend.backup_health(selection),
        await backend.backups(selection, 10),
        await backend.overview(selection),
    )


def backups_check(overview):
    return next(check["healthy"] for check in health.database_health(overview)["checks"] if check["name"] == "backups")


async def run_controller(store, manifests):
    """Run the maintenance Job that the controller asks for on the store. Return the cluster and its Backups."""
    resources = []
    for number, manifest in enumerate(manifests.values()):
        body = manifest.body
        status = {"id": body.id, "manifestSha256": manifest.sha256, "finishedAt": f"{body.finished[:19]}Z"}
        resources.append(kubernetes.backup(3 - number, of=None, physical={"pages": body.physical.pages}, **status))
        resources[-1]["spec"]["method"] = "physical"
    cluster = kubernetes.cluster(walArchive={})
    namespace = kubernetes.Namespace(cluster, kubernetes.key_secret(), *resources)
    status = cluster["status"]
    env = namespace.env()
    env.now = lambda: datetime.now(UTC)
    for step in range(3):
        await reconcile_cluster_backups(Key("ClusterBackups", "prod", "orders"), env)
        cluster["status"] |= status
        if step == 0:
            found = maintain_store(store, (KEY,), namespace.task().tend)
            namespace.end_job(Result(ok=True, task="tend", reason="Completed", message="", tend=found))
    return cluster, resources


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.damage} of {case.of}")
def test_all_reports_agree(store, tmp_path, monkeypatch, case):
    monkeypatch.setattr(METRICS, "clusters", {})
    root = tmp_path / "store"
    now = datetime.now(UTC)
    backups = create_damaged_store(store, root, case)
    listing_code, listing = run("backups", "--store", str(root))
    _, verified = run("verify", "--store", str(root), "--recovery")
    _, maintained = run("maintain", "--url", f"file:{tmp_path}/orders.db", "--store", str(root), "--task", "health")
    served_health, served, served_overview = asyncio.run(serve(root))
    cluster, resources = asyncio.run(run_controller(store, backups))
    gauges = METRICS.clusters["prod", "orders"]

    good = {
        "backups --store": {b["id"] for b in listing["backups"] if b["state"].startswith("complete")},
        "verify --recovery": {r["backup"] for r in verified["reaches"] if r["good"]},
        "serve": {b["id"] for b in served["backups"] if not b["defect"]},
        "backups NAME": {b["status"]["id"] for b in resources if "Complete" in render_backups([b])},
        "REST": {b["id"] for b in responses.backups(resources, [], [], 10)["backups"] if not b["defect"]},
    }
    assert good == {report: {backups[name].body.id for name in case.good} for report in good}
    assert (listing_code == 0) == (case.damage == "none")

    healthy = {
        "doctor --store": run("doctor", "backups", "--store", str(root))[0] == 0,
        "serve": served_health["healthy"],
        "serve /health": backups_check(served_overview),
        "serve dashboard": served_overview["summary"]["backupsHealthy"],
        "maintain": all(f["severity"] != "critical" for task in maintained["tasks"] for f in task["findings"]),
        "REST /health": backups_check(clusters.overview(cluster)),
        "dashboard": clusters.summary(cluster)["backupsHealthy"],
        "status NAME": "NOT OK" not in render_status(cluster, now),
        "doctor NAME": all(c.result != "fail" for c in backup_checks(cluster, resources)),
        "REST": responses.health(cluster, [], now)["healthy"],
        "alert": not gauges["matriarch_backup_unhealthy"],
    }
    assert healthy == dict.fromkeys(healthy, case.is_healthy)

    (window,) = verified["windows"]
    finished = datetime.fromisoformat(backups[case.good[0]].body.finished)
    assert 0 <= (datetime.fromisoformat(window["from"]) - finished).total_seconds() < 1
    assert listing["recovery"]["windows"] == [window]
    end = f"{window['to'][:19]}Z"  # A cluster's status has whole seconds.
    stated = recovery("prod", "orders", cluster, resources, [], [])
    assert stated["windows"] == [{"start": window["from"], "end": end}]
    assert f"{window['from']} to {end}" in render_status(cluster, now)

    expire.retain(store, (KEY,), Retention(count=1), None)
    assert backups[case.good[-1]].body.id in backup_ids(store)


def test_serve_reports_what_verify_has_found(store, tmp_path):
    root = tmp_path / "store"
    backup = add_backup(store, 0, key=KEY).body
    data = root / backup.object.path
    for content, is_intact in ((data.read_bytes()[:-4] + b"oops", False), (data.read_bytes(), True)):
        data.write_bytes(content)
        assert (run("verify", "--store", str(root), "--backup", backup.id)[0] == 0) == is_intact
        assert asyncio.run(serve(root))[0]["healthy"] == is_intact


def test_a_backup_under_another_key_is_not_healthy(store, tmp_path):
    add_backup(store, 0, key=Kek.of(os.urandom(32)))
    assert not asyncio.run(serve(tmp_path / "store"))[0]["healthy"]
    assert run("doctor", "backups", "--store", str(tmp_path / "store"))[0] == 1


def test_backups_warns_of_a_gap_that_may_still_be_filled(store, tmp_path):
    add_backup(store, 0.1, key=KEY, kind="physical", physical=PHYSICAL)
    for number in (2, 4):
        store.put(f"wal/00000001/00000001{number:016X}.zst.enc", b"wal")
    result = CliRunner().invoke(build_app(), ["backups", "--store", str(tmp_path / "store")])
    assert result.exit_code == 0
    assert f"00000001{3:016X}" in result.stderr
