"""The WAL archive of the cluster that is struck: a real S3 server that may hang, and an archive that must have no hole.

A failover is where archives get holes: the primary that had not stored its last segments is gone, and the next one goes
on with another timeline. So after each piece a backup from before the first fault must lead to the last write.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from dataclasses import dataclass, field

from dev.clients.kubectl import Object, holds
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters.cluster import Nodes
from dev.host import PROJECT, DevError

BUCKET = "histories"
STORE = "archive"
SECRET = "history-store"
PATIENCE = 180.0
"""Seconds until the last write is in the store; an archiver that found the store away tries again within a minute."""
SEGMENT = 16 << 20


def settings(nodes: Nodes) -> Object:
    """`spec.backup` of a cluster that archives to the S3 server of its Kubernetes."""
    return {"stores": [s3_store(STORE, BUCKET, nodes.s3().endpoint, SECRET)], "walArchive": {"store": STORE}}


def archives(cluster: Cluster) -> bool:
    """Whether this cluster is to archive its WAL."""
    return bool(((cluster.get() or {}).get("spec", {}).get("backup") or {}).get("walArchive"))


@dataclass(slots=True)
class Archive:
    """`base`: the Backup that recoveries begin with; one for each life of the cluster."""

    cluster: Cluster
    nodes: Nodes
    base: Object = field(default_factory=dict)

    def provide(self) -> None:
        """The bucket, and the Secret with its keys."""
        server = self.nodes.s3()
        server.make_bucket(BUCKET)
        keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET}, "stringData": keys}
        self.cluster.kubectl.apply(secret, namespace=self.cluster.namespace)

    def begin(self) -> None:
        """A physical Backup, unless this cluster has one."""
        uid = (self.cluster.get() or {})["metadata"]["uid"]
        name = f"base-{uid[:8]}"
        found = self.cluster.kubectl.get("backup", name, self.cluster.namespace)
        if not holds(found, "Complete"):
            wanted = resource("Backup", name, {"cluster": self.cluster.name, "method": "physical"})
            found = one_shot(self.cluster.kubectl, wanted, self.cluster.namespace, timeout=600)
        assert found is not None
        self.base = found

    def hole(self) -> str:
        """Why a recovery from `base` does not reach what is written now; "" when it does. Waits for the archivers."""
        database = self.cluster.database()
        written = str(database.value("SELECT pg_current_wal_insert_lsn()::text"))
        # Another segment's worth, so that the one with the last write is full and goes at once.
        database.execute(f"SELECT pg_logical_emit_message(false, 'fill', repeat('x', {SEGMENT}))")
        until = time.monotonic() + PATIENCE
        why = "nobody looked"
        while time.monotonic() < until:
            why = _lacks(self._reaches(), self.base["status"]["id"], written)
            if not why:
                return ""
            time.sleep(2.0)
        return why

    def _reaches(self) -> list[Object]:
        server = self.nodes.s3()
        status = self.base["status"]
        key = self.cluster.kubectl.secret(status["keySecret"]["name"], self.cluster.namespace)["key"]
        environment = {
            **os.environ,
            "PYTHONPATH": str(PROJECT / "operator"),
            "BACKUP_ENCRYPTION_KEY": key,
            "AWS_ACCESS_KEY_ID": server.access_key,
            "AWS_SECRET_ACCESS_KEY": server.secret_key,
        }
        where = ("--store", f"s3://{BUCKET}/{status['folder']}", "--endpoint", server.endpoint)
        command = (sys.executable, "-m", "matriarch.cli.main", "verify", "--recovery", *where, "-o", "json")
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
        try:
            found: list[Object] = json.loads(done.stdout)["reaches"]
        except (ValueError, KeyError) as e:
            raise DevError(f"matriarch verify --recovery said no reaches: {done.stderr[-500:]}") from e
        return found


def _lacks(reaches: list[Object], backup: str, written: str) -> str:
    """`reaches`: as `matriarch verify --recovery` tells them. Timelines only grow, so the newest one has the write."""
    own = [r for r in reaches if r["backup"] == backup]
    if not own:
        return f"the store has no backup {backup}"
    newest = max(own, key=lambda r: int(r["timeline"]))
    if _position(newest["lastLsn"]) > _position(written):
        return ""
    gap = f": {newest['gap']}" if newest["gap"] else ""
    return f"on timeline {newest['timeline']} WAL reaches {newest['lastLsn']}, and {written} was written{gap}"


def _position(lsn: str) -> tuple[int, int]:
    high, _, low = lsn.partition("/")
    return int(high, 16), int(low, 16)
