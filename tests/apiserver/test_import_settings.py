"""`matriarch import-settings` on a real API server: a cluster that runs gets its backups, and keeps the rest."""

from __future__ import annotations

from tests.apiserver.cluster_world import ClusterWorld, cluster_world
from tests.unit.cli.test_main import matriarch

__all__ = ["cluster_world"]

SETTINGS = {"BACKUP_S3_BUCKET": "acme", "BACKUP_S3_ACCESS_KEY": "a", "BACKUP_S3_SECRET_KEY": "b", "BACKUP_LOCAL": "no"}


async def test_a_cluster_gets_its_backups_and_keeps_the_rest(cluster_world: ClusterWorld, api_server: object) -> None:
    stores = [{"name": "main", "local": {"size": "1Gi"}}]
    await cluster_world.create(instances=2, backup={"stores": stores})
    kubeconfig = str(api_server.kubeconfig)  # type: ignore[attr-defined]  # dev.apiserver.ApiServer
    for _ in range(2):
        done = matriarch("import-settings", "orders", "-n", cluster_world.namespace, KUBECONFIG=kubeconfig, **SETTINGS)
        assert (done.returncode, done.stderr) == (0, "")
        assert "b" not in done.stdout.split(), "no secret is shown"
    spec = (await cluster_world.resource())["spec"]
    assert (spec["instances"], [s["name"] for s in spec["backup"]["stores"]]) == (2, ["main", "s3"])
    keys = {"BACKUP_ENCRYPTION_KEY": "1" * 64}
    done = matriarch(
        "import-settings", "orders", "-n", cluster_world.namespace, KUBECONFIG=kubeconfig, **SETTINGS, **keys
    )
    assert done.returncode == 0, done.stderr
    key = await cluster_world.get("Secret", "orders-backup-encryption")
    keys = {"BACKUP_ENCRYPTION_KEY": "2" * 64}
    done = matriarch(
        "import-settings", "orders", "-n", cluster_world.namespace, KUBECONFIG=kubeconfig, **SETTINGS, **keys
    )
    assert done.returncode != 0
    assert "keys rotate" in done.stderr
    assert await cluster_world.get("Secret", "orders-backup-encryption") == key
    schedule = await cluster_world.get("BackupSchedule", "orders-s3")
    assert schedule is not None
    assert schedule["spec"]["cluster"] == "orders"
    assert await cluster_world.get("Secret", "orders-backup-s3") is not None
    done = matriarch("import-settings", "other", "-n", cluster_world.namespace, KUBECONFIG=kubeconfig, **SETTINGS)
    assert done.returncode != 0
    assert "no DatabaseCluster other" in done.stderr
    assert await cluster_world.get("Secret", "other-backup-s3") is None
