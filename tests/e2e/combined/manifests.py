"""What the shop keeps in Git. The sites differ only in their size, their peer and the name of their search index."""

from __future__ import annotations

import base64
import os
from dataclasses import dataclass, field

import yaml

from dev.clients.kubectl import Object
from dev.clients.product import Cluster, cluster_manifest, resource, s3_store
from dev.host import PROJECT
from dev.servers.s3 import S3Server
from tests.e2e.operations import idle_deployment
from tests.e2e.recover.sites import replica_spec

BUCKET = "e2e-combined"
SAMPLES = ("database-timescaledb", "database-age")  # the databases `metrics` and `graph`
FIRST_MIGRATION = "CREATE TABLE item (id serial PRIMARY KEY, name text NOT NULL, price integer NOT NULL);"
CACHE_CLIENT = 'valkey-cli -u "$REDIS_URL" --cacert /cache/ca.crt --no-auth-warning -e --json'


@dataclass
class Repository:
    """The settings that both sites share. A step changes them as a commit would, and applies them again."""

    s3: S3Server
    search_url: str
    image: str
    backup_key: str = field(default_factory=lambda: base64.b64encode(os.urandom(32)).decode())
    migrations: dict[str, str] = field(default_factory=lambda: {"1_item.sql": FIRST_MIGRATION})
    index_version: int = 1
    rotation: int = 0

    @property
    def store(self) -> Object:
        return s3_store("main", BUCKET, self.s3.endpoint, "s3")

    def index_name(self, cluster: Cluster) -> str:
        """Sites in different namespaces cannot share an index."""
        return f"items-{cluster.namespace}-v{self.index_version}"

    def replica(self, peer: Cluster, system_identifier: str, *, enabled: bool) -> Object:
        """Return `spec.replica` with both ways to follow the peer: its stream and its archive."""
        spec = replica_spec(peer, enabled=enabled)
        spec["source"]["archive"] = {
            "s3": self.store["s3"],
            "cluster": f"{peer.namespace}/{peer.name}-{system_identifier}",
            "keySecret": {"name": "backup-key"},
        }
        return spec

    def cluster(self, **site_spec: object) -> Object:
        backup = {
            "stores": [self.store],
            "walArchive": {"store": "main"},
            "encryption": {"keySecret": {"name": "backup-key"}},
        }
        parts = {"backup": backup, "pooler": {"instances": 1}, "cache": {"memory": "8Mi"}}
        parts["autoscaling"] = {"storage": {"maxSize": "4Gi"}}
        if site_spec["instances"] > 1:  # An added replica streams from another one.
            parts["autoscaling"]["replicas"] = {"maxInstances": 3}
        return cluster_manifest("orders", size="2Gi", deletionPolicy="Delete", **parts, **site_spec)

    def dependants(self, cluster: Cluster) -> list[Object]:
        """Return everything but the DatabaseCluster."""
        samples = [yaml.safe_load((PROJECT / f"manifests/samples/{name}.yaml").read_text()) for name in SAMPLES]
        target = {"url": self.search_url, "index": self.index_name(cluster), "credentials": {"secretName": "search"}}
        return [
            _secret("s3", ACCESS_KEY_ID=self.s3.access_key, SECRET_ACCESS_KEY=self.s3.secret_key),
            _secret("backup-key", key=self.backup_key),
            _secret("search", username="sync", password="unchecked"),
            *samples,
            *self._migration(),
            *_reader("analyst", database="app"),
            *_reader("dashboard", database="metrics"),
            self._rotated("app"),
            self._rotated("worker", preset="read-write"),
            _of_orders("SearchIndex", "items", table="item", target=target, deletionPolicy="Delete"),
            # Only its immediate backup runs during the test.
            _of_orders("BackupSchedule", "yearly", method="physical", cron="0 2 1 7 *"),
            self._application(),
        ]

    def _rotated(self, name: str, **spec: object) -> Object:
        role = _of_orders("DatabaseRole", name, name=name, password={"rotateEveryDays": 30}, **spec)
        role["metadata"]["annotations"] = {"matriarch.dev/rotate": str(self.rotation)}
        return role

    def _migration(self) -> list[Object]:
        name = f"migrations-{len(self.migrations)}"
        files = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": self.migrations}
        has_data = len(self.migrations) > 1  # The first deploy has nothing to protect.
        guards = {"rehearse": has_data, "backup": {"enabled": has_data}}
        return [files, _of_orders("Migration", "schema", tool="sql", source={"configMap": {"name": name}}, **guards)]

    def _application(self) -> Object:
        """Return a Deployment that logs how many keys the cache has when it starts, and then idles."""
        deployment = idle_deployment(1)
        pod = deployment["spec"]["template"]["spec"]
        pod["terminationGracePeriodSeconds"] = 1
        pod["volumes"] = [{"name": "cache", "secret": {"secretName": "orders-cache"}}]
        pod["containers"][0] |= {
            "image": self.image,
            "command": ["sh", "-c", f"until {CACHE_CLIENT} DBSIZE 2>/dev/null; do sleep 1; done; exec sleep infinity"],
            "envFrom": [{"secretRef": {"name": "orders-cache"}}],
            "volumeMounts": [{"name": "cache", "mountPath": "/cache"}],
        }
        return deployment


def _reader(name: str, database: str) -> list[Object]:
    password = {"secretKeyRef": {"name": f"{name}-password"}}
    role = _of_orders("DatabaseRole", name, name=name, preset="read-only", database=database, password=password)
    return [_secret(f"{name}-password", password=f"the-password-of-{name}"), role]


def _of_orders(kind: str, name: str, /, **spec: object) -> Object:
    return resource(kind, name, {"cluster": "orders", **spec})


def _secret(name: str, **values: str) -> Object:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": values}
