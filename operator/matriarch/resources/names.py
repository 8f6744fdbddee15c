"""The names, labels and annotations of a cluster's objects."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any

NAME = re.compile(r"[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?")
"""A valid Kubernetes object name."""

GIVEN = "matriarch.dev/given"
"""Annotation on the ServiceAccounts of instances and Jobs. It lists the annotation keys that come from the spec."""
CLUSTER_LABEL = "matriarch.dev/cluster"
BACKUP_OF_LABEL = "matriarch.dev/backup-of"
"""Replaces `CLUSTER_LABEL` on Jobs and Backups, and on the encryption key and backup volumes that outlive a cluster."""
INSTANCE_LABEL = "matriarch.dev/instance"
TEMPORARY_LABEL = "matriarch.dev/temporary"
"""Label on the Pod of a temporary instance that does not vote, which the rules for spreading instances ignore."""
POOLER_LABEL = "matriarch.dev/pooler"
"""Label on a pooler's Service, EndpointSlices and Pods. The value is `rw` or `ro`."""
VOLUME_LABEL = "matriarch.dev/volume"
"""Label on Job Pods that mount a local store. The value identifies the store's volume."""
MANAGED_BY = "app.kubernetes.io/managed-by=matriarch"

POD_HASH = "matriarch.dev/pod-hash"
IMAGE = "matriarch.dev/image"
"""Annotation on a database Pod with the requested image, which an admission policy may rewrite to a mirror's name."""
ENGINE = "matriarch.dev/engine"
"""Annotation on the PVC of a SQLite cluster, with the value `sqlite`."""
ARCHITECTURE = "matriarch.dev/architecture"
"""Annotation with the CPU architecture of a PVC's data, or of the source of a restored DatabaseCluster."""
STORAGE_CLASS = "matriarch.dev/storage-class"
"""Annotation on a PVC with the class that the spec named at its creation. It is empty for the default class."""
DELETION_POLICY = "matriarch.dev/deletion-policy"
POLICY_OF = "matriarch.dev/deletion-policy-of"
ARCHIVES_TO = "matriarch.dev/archives-to"
"""Annotation on the Lease that names the store of a working WAL archive. It is used if the DatabaseCluster is recreated
over the same data.
"""
COMPARE = "matriarch.dev/compare"
REPAIR = "matriarch.dev/repair"
RESTART = "matriarch.dev/restart"
DRILL = "matriarch.dev/drill"
SWITCHOVER = "matriarch.dev/switchover"
ROLE_LABEL = "matriarch.dev/role"
SYNC = "matriarch.dev/sync"
TAKEOVER = "matriarch.dev/forced-takeover"
AWAITS_DATA = "matriarch.dev/awaits-data"
"""Annotation on a Lease: `true` until the logical Restore of a new cluster has loaded the data."""
FILLED_BY = "matriarch.dev/filled-by"
"""Annotation on a DatabaseCluster whose initial data comes from a Restore, as `<name>/<uid>` of that Restore. It takes
effect when the Lease is created.
"""


KEPT = {"argocd.argoproj.io/sync-options": "Prune=false,Delete=false"}
"""Annotations for objects that must outlive the DatabaseCluster, and therefore have no owner.

With label tracking, Argo CD assigns every object with `app.kubernetes.io/instance` to the Application of that name, and
prunes those that are not in Git. It would delete the volumes.
"""

NO_MESH = {"sidecar.istio.io/inject": "false", "istio.io/dataplane-mode": "none"}
NO_MESH_ANNOTATIONS = {"linkerd.io/inject": "disabled"}
"""Opt instances, poolers and Jobs out of service meshes, including Istio's ambient mode. A proxy hides the address of a
streaming replica and the death of a primary, and PostgreSQL has its own TLS.
"""

NOT_EVICTED = {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false", "karpenter.sh/do-not-disrupt": "true"}
"""Annotations that keep node autoscalers from evicting a Job's Pod. An evicted Job starts over, perhaps after hours."""

_ORDINAL = re.compile(r"-([1-9])$")


def labels(cluster: str, instance: str | None = None) -> dict[str, str]:
    """Return the labels for a cluster's objects. Pass `instance` for an object that belongs to one instance."""
    labels = {
        "app.kubernetes.io/name": "postgresql",
        "app.kubernetes.io/instance": cluster,
        "app.kubernetes.io/managed-by": "matriarch",
        "app.kubernetes.io/component": "database",
        CLUSTER_LABEL: cluster,
    }
    if instance is not None:
        labels[INSTANCE_LABEL] = instance
    return labels


def selector(cluster: str) -> dict[str, str]:
    """Return the selector for a cluster's Pods. It must never change, because Kubernetes selectors are immutable."""
    return {CLUSTER_LABEL: cluster, "app.kubernetes.io/component": "database"}


def selector_text(cluster: str) -> str:
    """Return the same selector in kubectl's text format."""
    return ",".join(f"{k}={v}" for k, v in sorted(selector(cluster).items()))


def instance(cluster: str, ordinal: int) -> str:
    """Return the name of an instance's Pod, PVC and EndpointSlice, such as `orders-2`."""
    return f"{cluster}-{ordinal}"


def instances(cluster: str, count: int) -> tuple[str, ...]:
    """Return the names of the first `count` instances, in order."""
    return tuple(instance(cluster, i) for i in range(1, count + 1))


def is_instance(cluster: str, name: str) -> bool:
    """Return whether a Pod or PVC with this name could belong to a current or former instance of the cluster."""
    return name in instances(cluster, 9)


def ordinal(name: str) -> int:
    """Return 2 for `orders-2`. Raise ValueError if `name` is not an instance name."""
    match = _ORDINAL.search(name)
    if match is None:
        raise ValueError(f"{name} is not an instance name")
    return int(match[1])


def config(cluster: str) -> str:
    """Return the name of the ConfigMap with the ClusterConfig."""
    return f"{cluster}-config"


def authority(cluster: str) -> str:
    """Return the name of the Secret with the cluster's CA."""
    return f"{cluster}-ca"


def instance_tls(name: str) -> str:
    """Return the name of the Secret with an instance's certificate."""
    return f"{name}-tls"


def backup_tls(cluster: str) -> str:
    """Return the name of the Secret with the backup Jobs' client certificate."""
    return f"{cluster}-backup-tls"


def replica_tls(cluster: str) -> str:
    """Return the name of the Secret that a replica cluster uses to follow this cluster."""
    return f"{cluster}-replica-tls"


def member_host(cluster: str, namespace: str, name: str) -> str:
    """Return a DNS name for one instance that its certificate is valid for."""
    return f"{name}.{members_service(cluster)}.{namespace}.svc"


def password_sources(cluster: Mapping[str, Any] | None) -> set[str]:
    """Return the Secrets that a stored DatabaseCluster names in `spec.passwords`."""
    passwords = (cluster or {}).get("spec", {}).get("passwords") or {}
    return {source["secretKeyRef"]["name"] for source in passwords.values()}


def app_secret(cluster: str, sources: Collection[str] = ()) -> str:
    """Return the name of the Secret with the application's credentials. `sources` are its `password_sources`."""
    return _credentials_name(f"{cluster}-app", sources)


def _credentials_name(usual: str, sources: Collection[str]) -> str:
    """Avoid the usual name if it is that of a user's Secret, which the operator must not write."""
    return f"{usual}-connection" if usual in sources else usual


def both_names(usual: str) -> tuple[str, str]:
    """Return the names that a generated credentials Secret can have, whatever the spec."""
    return usual, _credentials_name(usual, [usual])


def insights_secret(cluster: str) -> str:
    """Return the name of the Secret with the token for query text."""
    return f"{cluster}-insights"


def superuser_secret(cluster: str, sources: Collection[str] = ()) -> str:
    """Return the name of the Secret with the superuser's credentials."""
    return _credentials_name(f"{cluster}-superuser", sources)


def members_service(cluster: str) -> str:
    """Return the name of the headless Service through which agents find each other."""
    return f"{cluster}-members"


def pooler(cluster: str) -> str:
    """Return the name of the pooler's ServiceAccount, Role and ConfigMap."""
    return f"{cluster}-pooler"


def pooler_service(cluster: str, suffix: str) -> str:
    """Return the name of the Deployment and Service of the `rw` or `ro` pooler."""
    return f"{cluster}-pooler-{suffix}"


def pooler_host(cluster: str, namespace: str, suffix: str) -> str:
    """Return the DNS name that the pooler's clients connect to."""
    return f"{pooler_service(cluster, suffix)}.{namespace}.svc"


def pooler_tls(cluster: str) -> str:
    """Return the name of the Secret with the pooler's certificate."""
    return f"{cluster}-pooler-tls"


def pooler_selector(cluster: str, suffix: str) -> dict[str, str]:
    """Return the selector for a pooler's Pods. The cluster's own selector never matches them."""
    return {"matriarch.dev/pooler-of": cluster, "app.kubernetes.io/component": "pooler", POOLER_LABEL: suffix}


def backup_account(cluster: str) -> str:
    """Return the name of the backup Jobs' ServiceAccount."""
    return f"{cluster}-backup"


def write_host(cluster: str, namespace: str) -> str:
    """Return the DNS name of the read-write Service."""
    return f"{cluster}-rw.{namespace}.svc"


def read_host(cluster: str, namespace: str) -> str:
    """Return the DNS name of the read-only Service."""
    return f"{cluster}-ro.{namespace}.svc"


def owned_by(cluster: Mapping[str, object]) -> list[dict[str, object]]:
    """Return the owner references to a DatabaseCluster, given its apiVersion, kind, name and UID."""
    return [
        {
            "apiVersion": cluster["apiVersion"],
            "kind": cluster["kind"],
            "name": cluster["name"],
            "uid": cluster["uid"],
            "controller": True,
            "blockOwnerDeletion": False,
        }
    ]
