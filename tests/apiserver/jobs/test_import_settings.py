"""`matriarch import-settings` on a real API server: it configures a cluster's backups, and keeps its other settings."""

from __future__ import annotations

from pathlib import Path

from dev.clients.kubectl import Kubectl
from matriarch.decide.backup.encryption import key_command
from tests.apiserver.cluster_world import ClusterWorld, cluster_world
from tests.specs.api_manifests import SQLITE, manifest
from tests.unit.cli.support import matriarch

__all__ = ["cluster_world"]

SETTINGS = {"BACKUP_S3_BUCKET": "acme", "BACKUP_S3_ACCESS_KEY": "a", "BACKUP_S3_SECRET_KEY": "b", "BACKUP_LOCAL": "no"}
SAMPLES = Path(__file__).parents[2] / "unit" / "cli" / "settings_import"
BACKUP, REPLICATION = (("--env-file", str(SAMPLES / name)) for name in ("backup.env", "replication.env"))


async def test_a_cluster_gets_its_backups_and_keeps_the_rest(cluster_world: ClusterWorld, api_server: object) -> None:
    stores = [{"name": "main", "local": {"size": "1Gi"}}]
    await cluster_world.create(instances=2, backup={"stores": stores})
    kubeconfig = str(api_server.kubeconfig)  # type: ignore[attr-defined]  # dev.servers.apiserver.ApiServer
    for _ in range(2):
        result = matriarch(
            "import-settings", "orders", "-n", cluster_world.namespace, KUBECONFIG=kubeconfig, **SETTINGS
        )
        assert result.returncode == 0, result.stderr
        assert "b" not in result.stdout.split(), "no secret is shown"
        assert key_command("orders-backup-key", namespace=cluster_world.namespace) in result.stderr
    spec = (await cluster_world.resource())["spec"]
    assert (spec["instances"], [s["name"] for s in spec["backup"]["stores"]]) == (2, ["main", "s3"])
    assert spec["backup"]["walArchive"] == {"store": "s3", "recoveryWindowDays": 30}
    assert await cluster_world.get("BackupSchedule", "orders-s3-physical") is not None
    keys = {"BACKUP_ENCRYPTION_KEY": "1" * 64}
    result = matriarch(
        "import-settings", "orders", "-n", cluster_world.namespace, KUBECONFIG=kubeconfig, **SETTINGS, **keys
    )
    assert result.returncode == 0, result.stderr
    assert "kubectl create secret" not in result.stderr
    key = await cluster_world.get("Secret", "orders-backup-encryption")
    keys = {"BACKUP_ENCRYPTION_KEY": "2" * 64}
    result = matriarch(
        "import-settings", "orders", "-n", cluster_world.namespace, KUBECONFIG=kubeconfig, **SETTINGS, **keys
    )
    assert result.returncode != 0
    assert "keys rotate" in result.stderr
    assert await cluster_world.get("Secret", "orders-backup-encryption") == key
    schedule = await cluster_world.get("BackupSchedule", "orders-s3")
    assert schedule is not None
    assert schedule["spec"]["cluster"] == "orders"
    assert await cluster_world.get("Secret", "orders-backup-s3") is not None
    result = matriarch("import-settings", "other", "-n", cluster_world.namespace, KUBECONFIG=kubeconfig, **SETTINGS)
    assert result.returncode != 0
    assert "no DatabaseCluster other" in result.stderr
    assert await cluster_world.get("Secret", "other-backup-s3") is None


async def test_printed_manifests_are_accepted(cluster_world: ClusterWorld, kubectl: Kubectl) -> None:
    words = ("import-settings", "orders", "-n", cluster_world.namespace, *BACKUP, *REPLICATION, "--dry-run")
    kubectl.run("apply", "--server-side", "-f", "-", stdin=matriarch(*words, "--storage", "1Gi").stdout)
    spec = (await cluster_world.resource())["spec"]
    assert (spec["instances"], [s["name"] for s in spec["backup"]["stores"]]) == (2, ["s3", "gcs", "local"])
    assert kubectl.secret("orders-backup-encryption", cluster_world.namespace) == {"key": "passphrase:your-key"}
    kubectl.run(
        "apply",
        "--server-side",
        "--field-manager=partial",
        "--force-conflicts",
        "-f",
        "-",
        stdin=matriarch(*words).stdout,
    )
    assert (await cluster_world.resource())["spec"] == spec


async def test_importing_a_second_file_keeps_the_settings_of_the_first(
    cluster_world: ClusterWorld, api_server: object, tmp_path: Path
) -> None:
    await cluster_world.create(instances=3)
    kubeconfig = str(api_server.kubeconfig)  # type: ignore[attr-defined]  # dev.servers.apiserver.ApiServer
    (tmp_path / "key.json").write_text("{}")
    (tmp_path / "local.env").write_text("BACKUP_GCS_KEY_FILE=key.json")
    backup = (*BACKUP, "--env-file", str(tmp_path / "local.env"))
    for files, code in ((BACKUP, 1), (backup, 0), (REPLICATION, 0), (backup, 0), (REPLICATION, 0)):
        result = matriarch("import-settings", "orders", "-n", cluster_world.namespace, *files, KUBECONFIG=kubeconfig)
        assert result.returncode == code, result.stderr
        assert "your-secret" not in result.stdout + result.stderr
        spec = (await cluster_world.resource())["spec"]
        assert ("backup" in spec) == (code == 0)
    assert (spec["instances"], len(spec["backup"]["stores"])) == (3, 3)
    assert [p["priority"] for p in spec["replication"]["priorities"]] == [120, 110]


async def test_a_sqlite_cluster_ships_its_pages(cluster_world: ClusterWorld, kubectl: Kubectl) -> None:
    kubectl.apply(manifest("DatabaseCluster", SQLITE, "orders"), namespace=cluster_world.namespace)
    for _ in range(2):
        words = ("import-settings", "orders", "-n", cluster_world.namespace)
        result = matriarch(*words, KUBECONFIG=str(kubectl.kubeconfig), REPLICATION_SYNC_INTERVAL="10000", **SETTINGS)
        assert (result.returncode, "10 s" in result.stderr) == (0, True), result.stderr
        assert (await cluster_world.resource())["spec"]["backup"]["shipping"] == {"method": "pages", "store": "s3"}
