"""Minimal manifests of each kind, helpers to modify them, and the type that describes a rejected spec."""

from __future__ import annotations

import copy
from dataclasses import dataclass
from typing import Any

Object = dict[str, Any]
API_VERSION = "matriarch.dev/v1alpha1"

REPLICA: Object = {
    "enabled": True,
    "source": {"host": "orders-rw.prod.svc", "secret": {"name": "orders-replica-tls"}},
}
DEMOTION_TOKEN = "mt1.eyJzeXN0ZW0iOiI3In0.0123abcd"

S3 = {"bucket": "backups", "credentials": {"secretName": "s3"}}
AZURE = {"account": "acme", "container": "backups"}
GCS = {"bucket": "acme_backups.example"}
SOURCE_ARCHIVE: Object = {
    "s3": S3,
    "cluster": "prod/orders-7412345678901234567",
    "keySecret": {"name": "orders-backup-key"},
}
SQLITE: Object = {"engine": "sqlite", "version": None, "instances": None}
MINIMAL: dict[str, Object] = {
    "DatabaseCluster": {"version": "17", "instances": 3, "storage": {"size": "10Gi"}},
    "Backup": {"cluster": "orders"},
    "BackupSchedule": {"cluster": "orders", "cron": "0 2 * * *"},
    "Restore": {"source": {"backup": {"name": "orders-1"}}, "target": {"cluster": "copy"}},
    "DatabaseRole": {"cluster": "orders", "name": "reader"},
    "MaintenanceSchedule": {"cluster": "orders"},
    "Migration": {"cluster": "orders", "source": {"image": {"name": "shop:1"}}},
    "Database": {"cluster": "orders"},
    "Import": {"cluster": "orders", "source": {"secretName": "old-database"}},
    "SearchIndex": {"cluster": "orders", "table": "items", "target": {"url": "https://search:9200", "index": "items"}},
}


def manifest(kind: str, change: Object | None = None, name: str = "orders") -> Object:
    """The smallest object of `kind` with `change` merged in; a value of None removes the field."""
    return {
        "apiVersion": API_VERSION,
        "kind": kind,
        "metadata": {"name": name},
        "spec": merge_patch(MINIMAL[kind], change or {}),
    }


def merge_patch(base: Object, change: Object) -> Object:
    """JSON merge patch."""
    result = copy.deepcopy(base)
    for key, value in change.items():
        if value is None:
            result.pop(key, None)
        elif isinstance(value, dict) and isinstance(result.get(key), dict):
            result[key] = merge_patch(result[key], value)
        else:
            result[key] = copy.deepcopy(value)
    return result


@dataclass(frozen=True)
class InvalidManifest:
    """A rejected spec.

    `field` and `message` are what the API server reports. `twin` is false if the rule has no Python equivalent.
    """

    what: str
    kind: str
    change: Object
    field: str
    message: str
    name: str = "orders"
    old: Object | None = None  # the change that the existing object was created with; None tests a creation
    twin: bool = True
    removed: tuple[str, ...] = ()  # fields that the update removes from the existing spec


def invalid_cluster(what: str, change: Object, where: str, message: str, **more: Any) -> InvalidManifest:
    return InvalidManifest(what, "DatabaseCluster", change, where, message, **more)
