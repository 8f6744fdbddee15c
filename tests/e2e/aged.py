"""Give a new cluster the history of an old one.

Many faults need a history. After `age_cluster`, a cluster has an earlier in-place restore, recycled WAL files on every
instance, several timelines, an expired backup and a rotated key. It needs two or more instances, and a WAL archive in
its first store.
"""

from __future__ import annotations

import base64
import os
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from dev.clients.kubectl import Object, wait
from dev.clients.product import Cluster, one_shot, resource
from dev.host import PROJECT
from dev.servers.s3 import S3Server
from tests.e2e.inside import PodShell

TIMEOUT = 600.0  # seconds for each step, on a busy machine

_SWITCH_SEGMENTS = "SELECT pg_logical_emit_message(false, 'age', ''), pg_switch_wal() FROM generate_series(1, 2)"
# A recycled file still has its old address. Bytes 8 to 15 hold it, so byte 11 is the end of the old name.
_RECYCLED_FILES = """
SELECT count(*)
FROM pg_ls_waldir(), pg_read_binary_file('pg_wal/' || name, 0, 16, true) AS header
WHERE length(name) = 24
  AND get_byte(header, 1) <> 0
  AND upper(encode(substr(header, 12, 1), 'hex')) <> right(name, 2)
"""


@dataclass(frozen=True)
class AgedCluster:
    backup: Object  # the physical Backup `base`, which is older than the current timeline and the current key
    key: str


@dataclass(frozen=True)
class _Folder:
    """The cluster's folder in its bucket, as the command sees it."""

    server: S3Server
    url: str
    key: str

    def run(self, *arguments: str) -> None:
        environment = {
            **os.environ,
            "PYTHONPATH": str(PROJECT / "operator"),
            "BACKUP_ENCRYPTION_KEY": self.key,
            "AWS_ACCESS_KEY_ID": self.server.access_key,
            "AWS_SECRET_ACCESS_KEY": self.server.secret_key,
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        store = ("--store", self.url, "--endpoint", self.server.endpoint)
        command = (sys.executable, "-m", "matriarch.cli.main", *arguments, *store)
        result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert result.returncode == 0, result.stdout + result.stderr


def age_cluster(cluster: Cluster, server: S3Server) -> AgedCluster:
    cluster.wait_ready(timeout=TIMEOUT)
    _switch_over(cluster)
    expired = _run(cluster, "Backup", "expired", {"cluster": cluster.name, "target": "primary"})
    base = _run(cluster, "Backup", "base", {"cluster": cluster.name, "method": "physical"})
    _restore_in_place(cluster, "expired")
    _switch_over(cluster)
    recycle_wal(cluster)

    secret = base["status"]["keySecret"]["name"]
    bucket = cluster.get()["spec"]["backup"]["stores"][0]["s3"]
    path = "/".join(filter(None, (bucket["bucket"], bucket.get("prefix"), base["status"]["folder"])))
    folder = _Folder(server, f"s3://{path}", cluster.kubectl.secret(secret, cluster.namespace)["key"])
    cluster.kubectl.delete("backup", "expired", cluster.namespace)
    folder.run("delete-backup", expired["status"]["backupName"], "--yes", "--last-good")
    return AgedCluster(base, _rotate_key(cluster, folder, secret))


def recycle_wal(cluster: Cluster) -> None:
    """Close segments and run checkpoints until each instance has a recycled file, which is named for future WAL."""
    primary = PodShell(cluster, cluster.primary)
    waiting = set(cluster.instances())

    def all_have_recycled() -> bool | None:
        primary.sql(_SWITCH_SEGMENTS, database="postgres")
        primary.sql("CHECKPOINT", database="postgres")
        for name in sorted(waiting):
            if int(PodShell(cluster, name).sql(f"CHECKPOINT; {_RECYCLED_FILES}", database="postgres")):
                waiting.remove(name)
        return not waiting or None

    wait("recycled WAL files", all_have_recycled, timeout=TIMEOUT, poll=2, show=cluster.describe)


def _run(cluster: Cluster, kind: str, name: str, spec: Object) -> Object:
    return one_shot(cluster.kubectl, resource(kind, name, spec), cluster.namespace, timeout=TIMEOUT)


def _switch_over(cluster: Cluster) -> None:
    target = next(name for name in cluster.instances() if name != cluster.primary)
    cluster.hand_over(target)
    cluster.wait_primary(target, timeout=TIMEOUT)
    cluster.patch({"primary": None})
    cluster.wait_ready(timeout=TIMEOUT)


def _restore_in_place(cluster: Cluster, backup: str) -> None:
    spec = {
        "source": {"backup": {"name": backup}},
        "target": {"cluster": cluster.name},
        "inPlace": {"confirm": cluster.name},
    }
    _run(cluster, "Restore", "earlier", spec)
    cluster.wait_ready(timeout=TIMEOUT)


def _rotate_key(cluster: Cluster, folder: _Folder, secret: str) -> str:
    """Replace the key in the Secret, let the new key open everything in the store, and return it."""
    key = base64.b64encode(os.urandom(32)).decode()
    cluster.kubectl.patch("secret", secret, cluster.namespace, {"stringData": {"key": key}})
    for name in cluster.instances():
        # A change to the Pod makes the kubelet refresh its Secrets now, instead of within a minute.
        cluster.kubectl.run("annotate", "pod", name, "-n", cluster.namespace, "test/key=rotated")

    def all_see_the_key() -> bool | None:
        read = ("sh", "-c", "cat /etc/matriarch/archive-key/*")
        return all(key in PodShell(cluster, name).run(*read) for name in cluster.instances()) or None

    wait("the new key in every Pod", all_see_the_key, timeout=TIMEOUT, poll=1)
    with tempfile.TemporaryDirectory() as scratch:
        key_file = Path(scratch) / "new.key"
        key_file.write_text(key)
        folder.run("keys", "rotate", "--new-key", str(key_file))
    return key
