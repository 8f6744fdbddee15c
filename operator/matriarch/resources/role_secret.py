"""The name and the metadata of a DatabaseRole's Secret, which the controller writes and a site switchover copies."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from matriarch.decide.objects import Manifest, annotations_of, labels_of

ROLE_OF = "matriarch.dev/role-of"
"""Label on a role's Secret. The usual cluster label would make the Secret part of every reconcile of the cluster."""
ROLE = "matriarch.dev/role"
STATE = "matriarch.dev/password-state"


def name_of(resource: str) -> str:
    """Return the Secret of the DatabaseRole with this name. The owner has the cluster's own Secret instead."""
    return f"{resource}-credentials"


def is_for(secret: Manifest | None, cluster: str, role: str) -> bool:
    return labels_of(secret).get(ROLE_OF) == cluster and annotations_of(secret).get(ROLE) == role


def manifest(
    name: str, namespace: str, cluster: str, annotations: Mapping[str, str], data: Mapping[str, str]
) -> dict[str, Any]:
    labels = {"app.kubernetes.io/managed-by": "matriarch", ROLE_OF: cluster}
    metadata = {"name": name, "namespace": namespace, "labels": labels, "annotations": dict(annotations)}
    return {"kind": "Secret", "type": "Opaque", "metadata": metadata, "data": dict(data)}
