"""Check that the WAL archive has no gaps after faults. The store is a real S3 server, which a fault may freeze.

Failovers can leave gaps: the old primary may not have archived its last segments, and the new one continues on another
timeline. So after each piece, recovery from a backup taken before the first fault must reach the last write.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from dataclasses import dataclass, field

from dev.clients.kubectl import Object, has_condition
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters.cluster import Nodes
from dev.host import PROJECT, DevError

BUCKET = "histories"
STORE = "archive"
SECRET = "history-store"
ARCHIVE_TIMEOUT = 180.0
"""Seconds to wait for the last write to be archived. After a store outage the archiver retries within a minute."""
SEGMENT = 16 << 20


def settings(nodes: Nodes) -> Object:
    """`spec.backup` of a cluster that archives to the S3 server of its Kubernetes."""
    return {"stores": [s3_store(STORE, BUCKET, nodes.s3().endpoint, SECRET)], "walArchive": {"store": STORE}}


def archives(cluster: Cluster) -> bool:
    """Return whether the cluster has WAL archiving enabled."""
    return bool(((cluster.get() or {}).get("spec", {}).get("backup") or {}).get("walArchive"))


@dataclass(slots=True)
class Archive:
    """A cluster's WAL archive. Recovery starts from the Backup `base`, which is taken once per cluster UID."""

    cluster: Cluster
    nodes: Nodes
    base: Object = field(default_factory=dict)

    def provide(self) -> None:
        """Create the bucket and the Secret with its credentials."""
        server = self.nodes.s3()
        server.make_bucket(BUCKET)
        keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET}, "stringData": keys}
        self.cluster.kubectl.apply(secret, namespace=self.cluster.namespace)

    def begin(self) -> None:
        """Take a physical Backup, unless this cluster already has one."""
        uid = (self.cluster.get() or {})["metadata"]["uid"]
        name = f"base-{uid[:8]}"
        found = self.cluster.kubectl.get("backup", name, self.cluster.namespace)
        if not has_condition(found, "Complete"):
            backup = resource("Backup", name, {"cluster": self.cluster.name, "method": "physical"})
            found = one_shot(self.cluster.kubectl, backup, self.cluster.namespace, timeout=600)
        assert found is not None
        self.base = found

    def hole(self) -> str:
        """Wait until recovery from `base` reaches the current LSN. Return "", or the problem after a timeout."""
        database = self.cluster.database()
        written = str(database.value("SELECT pg_current_wal_insert_lsn()::text"))
        # Fill the segment that contains the last write, so that it is archived immediately.
        database.execute(f"SELECT pg_logical_emit_message(false, 'fill', repeat('x', {SEGMENT}))")
        until = time.monotonic() + ARCHIVE_TIMEOUT
        problem = "the archive was not checked"
        while time.monotonic() < until:
            problem = _describe_missing_wal(self._reaches(), self.base["status"]["id"], written)
            if not problem:
                return ""
            time.sleep(2.0)
        return problem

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
        store_options = ("--store", f"s3://{BUCKET}/{status['folder']}", "--endpoint", server.endpoint)
        command = (sys.executable, "-m", "matriarch.cli.main", "verify", "--recovery", *store_options, "-o", "json")
        result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
        try:
            ranges: list[Object] = json.loads(result.stdout)["reaches"]
        except (ValueError, KeyError) as e:
            raise DevError(f"matriarch verify --recovery printed no `reaches`: {result.stderr[-500:]}") from e
        return ranges


def _describe_missing_wal(reaches: list[Object], backup: str, written: str) -> str:
    """Describe the WAL that is missing up to `written`, or return "".

    `reaches` comes from `matriarch verify --recovery`. Timeline IDs only increase, so the highest has the write.
    """
    backup_reaches = [r for r in reaches if r["backup"] == backup]
    if not backup_reaches:
        return f"the store has no backup {backup}"
    newest = max(backup_reaches, key=lambda r: int(r["timeline"]))
    if _position(newest["lastLsn"]) > _position(written):
        return ""
    gap = f": {newest['gap']}" if newest["gap"] else ""
    return f"on timeline {newest['timeline']} WAL reaches {newest['lastLsn']}, and {written} was written{gap}"


def _position(lsn: str) -> tuple[int, int]:
    high, _, low = lsn.partition("/")
    return int(high, 16), int(low, 16)
