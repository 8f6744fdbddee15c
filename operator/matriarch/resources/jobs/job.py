"""Build the Job for a backup, verification, restore, retention run or store inspection.

The Job runs the backup engine in the postgres image. A Pod that was killed or could not reach the store is retried a
few times. Errors that need manual intervention (exit codes 20 and 30) fail the Job at once. A replacement Pod starts
only after the previous one has terminated, so two never work on the same task.

The task contains no secrets. They are mounted as files, at the paths that `jobs/spec.py` defines.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from matriarch.api.cluster.containers import SeLinuxOptions
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.common import stalls
from matriarch.common.digests import short_digest
from matriarch.common.store_kinds import LOCAL_PATH
from matriarch.common.units import quantity
from matriarch.decide.objects import owner_references
from matriarch.postgres.config.preload import PRELOAD_VARIABLE, custom_libraries
from matriarch.resources import litestream, names, sqlite
from matriarch.resources.blueprint import Object
from matriarch.resources.containers import (
    container_security,
    environment,
    override_resources,
    pod_security,
    with_quota_limits,
)
from matriarch.resources.escaping import escape_json, escape_text
from matriarch.resources.metadata import with_metadata
from matriarch.resources.placement import with_pod_affinity
from matriarch.resources.store_secrets import SecretFiles, projected_volume

_UID_DIGITS = 10  # enough to keep generated names apart
CONTAINER = "backup"
TLS_PATH = "/etc/matriarch/tls"
KEY_PATH = "/etc/matriarch/key"
STORE_PATH = "/etc/matriarch/store"
"""The mount path of a local store's volume."""

MEMBER_PATH = "/var/lib/matriarch"
"""The mount path of the member's volume that a physical backup reads. It is the same as in the member's own Pod."""
PGDATA = f"{MEMBER_PATH}/pgdata"

RETRIES = 3
"""The number of Pod failures that the Job tolerates. Evictions by a drain do not count."""
DEADLINE = 24 * 3600
"""The time limit in seconds for all attempts of a Job together."""
SLOW_DEADLINE = 7 * DEADLINE
"""The time limit for rate-limited Jobs and for restores. A restore loads data, builds indexes and compares the result,
which takes longer than the backup did, and a retry would have to start from the beginning.
"""
MAX_DEADLINE = "matriarch.dev/longest-deadline"
"""The annotation with the seconds up to which the controller extends a running Job's deadline."""
FINISHED_TTL = 3600
"""Seconds that a finished Job and its log are kept. Its result is copied to a status long before that."""
FINISHED_TTL_WITH_VOLUME = 300
"""Seconds that a finished Job is kept if it mounts an instance's volume.

A PVC cannot be deleted while any Pod refers to it, even a finished one, so the Job would delay the cluster's deletion.
If the result is not read in time, running the same task again reports it again.
"""
NODE_FAILURE_TOLERATION = 30
"""Seconds that a Pod tolerates an unreachable or not-ready node, instead of Kubernetes' default of 300."""
GRACE = 60
"""The termination grace period in seconds, in which the engine aborts its upload."""
MEMORY = "256Mi"
_PLANNED_PARTS = 7000
"""The number of upload parts to plan for. S3 allows 10,000 per object, and the rest is a safety margin."""
FINAL_EXIT_CODES = (20, 30)
"""The exit codes for refused requests and corrupt data; see `jobs/spec.py`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobTemplate:
    """The settings that differ between Jobs."""

    name: str
    namespace: str
    cluster: str
    """The cluster name for the labels, which are used to find the Job and to notify its owner when it finishes."""
    owner: Mapping[str, Any]
    """The manifest of the Backup, BackupSchedule or Restore that owns the Job."""
    image: str
    task: str
    """A JobSpec as JSON."""
    command: tuple[str, ...] = ("python", "-m", "matriarch.backup.job")
    """The image may be the previous release's, so this module keeps its name."""
    purpose: str
    """The value of the label `matriarch.dev/job`."""
    account: str | None = None
    """The ServiceAccount for reporting progress, or None for no API access."""
    pull_secrets: tuple[str, ...] = ()
    tls: str | None = None
    """The Secret with the client certificate."""
    keys: tuple[SecretFiles, ...] = ()
    store: tuple[SecretFiles, ...] = ()
    store_labels: Mapping[str, str] = field(default_factory=dict)
    """Pod labels for the store's cloud identity."""
    claim: str | None = None
    """The PVC of a local store."""
    member: str | None = None
    """The instance whose volume is mounted read-only. The Job runs on that instance's node."""
    password: str | None = None
    """The Secret with a `password`, if the server requires one in addition to the certificate."""
    variables: Mapping[str, str] = field(default_factory=dict)
    """Further environment variables, whose values are JSON."""
    node_selector: Mapping[str, str] = field(default_factory=dict)
    node_affinity: Mapping[str, Any] = field(default_factory=dict)
    """The entry for the Pod's `affinity`."""
    tolerations: tuple[Mapping[str, Any], ...] = ()
    priority_class: str | None = None
    se_linux_options: SeLinuxOptions | None = None
    fills: str | None = None
    """The instance whose volume is mounted for writing. Its own Pod is not running."""
    sqlite_volume: bool = False
    """Mount the volume of the SQLite cluster, and run on its node."""
    litestream_image: str | None = None
    """The image from which Litestream is copied, if the Job runs it."""
    requests: Mapping[str, str] = field(default_factory=lambda: {"cpu": "100m", "memory": "128Mi"})
    fits_full_node: bool = False
    """Drop the requests where that is allowed, so that recovery does not depend on spare capacity."""
    memory: str = MEMORY
    """The memory limit."""
    deadline: int = DEADLINE
    longest_deadline: int | None = None
    """If set, `deadline` counts from the last progress, and this limits the total time."""
    suspended: bool = False
    keep: bool = False
    """Keep the Job until its owner is deleted, instead of removing it after a TTL."""
    database_cluster: DatabaseCluster | None = None
    """The source of custom metadata, variables and resources. None if the cluster does not exist."""

    @property
    def password_sources(self) -> set[str]:
        return self.database_cluster.password_sources if self.database_cluster is not None else set()


def job(template: JobTemplate) -> Object:
    """Build the Job to create. Only `suspend` and the deadline are changed afterwards."""
    spec: Object = {
        "backoffLimit": RETRIES,
        "activeDeadlineSeconds": template.deadline,
        "completions": 1,
        "parallelism": 1,
        "suspend": template.suspended,
        "podReplacementPolicy": "Failed",
        "podFailurePolicy": {
            "rules": [
                {
                    "action": "FailJob",
                    "onExitCodes": {
                        "containerName": CONTAINER,
                        "operator": "In",
                        "values": list(FINAL_EXIT_CODES),
                    },
                },
                {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
            ]
        },
        "template": {
            # A service mesh sidecar would outlive the main container and keep the Job from finishing.
            "metadata": {
                "labels": {
                    **labels(template.cluster, template.purpose),
                    **names.NO_MESH,
                    **claim_label(template.claim),
                    **template.store_labels,
                },
                "annotations": {**names.NO_MESH_ANNOTATIONS, **names.NOT_EVICTED},
            },
            "spec": _pod(template),
        },
    }
    if template.database_cluster is not None:
        spec["template"] = with_metadata(template.database_cluster, spec["template"])
    if template.sqlite_volume:
        sqlite.attach_volume(spec["template"], template.cluster)
    if template.litestream_image is not None:
        litestream.add_program(spec["template"]["spec"], template.litestream_image)
    if not template.keep:
        mounts_data = template.member or template.fills or template.sqlite_volume
        spec["ttlSecondsAfterFinished"] = FINISHED_TTL_WITH_VOLUME if mounts_data else FINISHED_TTL
    manifest: Object = {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {
            "name": template.name,
            "namespace": template.namespace,
            "labels": labels(template.cluster, template.purpose),
            "ownerReferences": owner_references(template.owner),
        },
        "spec": spec,
    }
    if template.longest_deadline is not None:
        manifest["metadata"]["annotations"] = {MAX_DEADLINE: str(template.longest_deadline)}
    return manifest


def job_resources(template: JobTemplate, defaults: Object, keep: Collection[str] = ()) -> Object:
    """Apply the cluster's `jobResources` to a container's `defaults`, except for the resources named in `keep`."""
    if template.database_cluster is None:
        return defaults
    spec = template.database_cluster.spec
    given = spec.job_resources.model_dump(exclude_none=True) if spec.job_resources else {}
    given = {part: {k: v for k, v in values.items() if k not in keep} for part, values in given.items()}
    if "memory" in given.get("limits", {}) and "memory" in defaults["limits"]:
        given["limits"]["memory"] = max(given["limits"]["memory"], defaults["limits"]["memory"], key=quantity)
    # Only a drill can lack a memory limit, and it runs a PostgreSQL instance.
    of_instance = ((spec.resources.limits if spec.resources else None) or {}).get("memory", MEMORY)
    return with_quota_limits(override_resources(defaults, given), spec, of_instance)


def deadline(purpose: str, max_rate: int | None) -> int:
    """Return the Job's time limit in seconds. `max_rate` is its rate limit in bytes per second, if any."""
    return DEADLINE if max_rate is None and purpose != "restore" else SLOW_DEADLINE


def logical_memory(volume: int, *, compressed: bool) -> str:
    """Return the memory limit for a logical backup of a server with a volume of `volume` bytes.

    The limit is 112 MiB plus two upload parts, and at least 256 MiB. The part size grows with the possible size of the
    dump, which uncompressed can be twice the volume because bytea doubles in SQL text.
    """
    needed = 112 + 2 * -(-volume * (1 if compressed else 2) // _PLANNED_PARTS >> 20)
    return MEMORY if needed <= 256 else f"{needed}Mi"


def job_name(cluster: str, purpose: str, uid: str, attempt: int) -> str:
    """Return a name such as `orders-backup-1a2b3c4d5e-1`. It fits in 63 characters for a cluster name of 40."""
    return f"{cluster}-{purpose}-{uid.replace('-', '')[:_UID_DIGITS]}-{attempt}"


def labels(cluster: str, purpose: str) -> dict[str, str]:
    """Return the labels for Jobs, their Pods, and objects that are kept for backups.

    They differ from the cluster's own labels. Code that selects the cluster's Pods, polls their status or deletes the
    cluster's objects must never match a Job or a backup volume.
    """
    return {
        "app.kubernetes.io/name": "postgresql",
        "app.kubernetes.io/instance": cluster,
        "app.kubernetes.io/managed-by": "matriarch",
        "app.kubernetes.io/component": "backup",
        names.BACKUP_OF_LABEL: cluster,
        "matriarch.dev/job": purpose,
    }


def _pod(template: JobTemplate) -> Object:
    pod: Object = {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": GRACE,
        "enableServiceLinks": False,
        "automountServiceAccountToken": template.account is not None,
        "securityContext": pod_security(template.se_linux_options, has_data=True),
        "containers": [_container(template)],
        "volumes": _volumes(template),
    }
    if template.account is not None:
        pod["serviceAccountName"] = template.account
    if template.pull_secrets:
        pod["imagePullSecrets"] = [{"name": name} for name in template.pull_secrets]
    beside: Object = {}
    if template.member is not None:
        member = {names.CLUSTER_LABEL: template.cluster, names.INSTANCE_LABEL: template.member}
        # The member's volume is ReadWriteOnce, so other Pods can mount it only on the same node. Pod affinity is used
        # instead of a node name, so that a retry follows a member that has moved.
        beside["requiredDuringSchedulingIgnoredDuringExecution"] = [_same_node_term(member)]
    if volume := claim_label(template.claim):
        # The store's volume is usually ReadWriteOnce too, and a drill or Restore may have it mounted for hours.
        preferred = {"weight": 100, "podAffinityTerm": _same_node_term(volume)}
        # The first Job may bind the volume to its node, where physical backups then need an instance.
        near_instance = {"weight": 10, "podAffinityTerm": _same_node_term(names.selector(template.cluster))}
        beside["preferredDuringSchedulingIgnoredDuringExecution"] = [preferred, near_instance]
    affinity = {**template.node_affinity, **({"podAffinity": beside} if beside else {})}
    if template.fills is not None and template.database_cluster is not None:
        # A new volume may be bound to this Job's node, where its instance must then be able to run.
        affinity = with_pod_affinity(affinity, template.database_cluster.spec.scheduling)
    if affinity:
        pod["affinity"] = affinity
    if template.node_selector:
        pod["nodeSelector"] = dict(template.node_selector)
    if template.priority_class:
        pod["priorityClassName"] = template.priority_class
    pod["tolerations"] = [
        *(dict(toleration) for toleration in template.tolerations),
        *_node_failure_tolerations(template.tolerations),
    ]
    return pod


def _same_node_term(selected: Mapping[str, str]) -> Object:
    return {"labelSelector": {"matchLabels": dict(selected)}, "topologyKey": "kubernetes.io/hostname"}


def _node_failure_tolerations(given: Iterable[Mapping[str, Any]]) -> list[Object]:
    """Return tolerations that evict the Pod soon from a failed node, unless the cluster's spec has its own."""
    tolerated = {toleration.get("key") for toleration in given}
    keys = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")
    return [
        {"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": NODE_FAILURE_TOLERATION}
        for key in keys
        if key not in tolerated
    ]


def _container(template: JobTemplate) -> Object:
    env: list[Object] = [
        {"name": "MATRIARCH_JOB", "value": escape_json(template.task)},
        {"name": "HOME", "value": "/tmp"},  # noqa: S108 - an emptyDir private to this Pod
    ]
    env += [{"name": name, "value": escape_json(value)} for name, value in template.variables.items()]
    if template.password is not None:
        source = {"secretKeyRef": {"name": template.password, "key": "password"}}
        env.append({"name": "PGPASSWORD", "valueFrom": source})
    if template.database_cluster is not None:
        spec = template.database_cluster.spec
        if spec.image is not None and (custom := custom_libraries(spec.parameters or {})):
            env.append({"name": PRELOAD_VARIABLE, "value": escape_text(",".join(custom))})
        env += environment(spec.env)
    if template.longest_deadline is not None:
        env.append({"name": stalls.STALL_VARIABLE, "value": str(template.deadline)})
    resources = {"requests": dict(template.requests), "limits": {"memory": template.memory}}
    mounts: list[Object] = [{"name": "tmp", "mountPath": "/tmp"}]  # noqa: S108 - as above
    if template.tls is not None:
        mounts.append({"name": "tls", "mountPath": TLS_PATH, "readOnly": True})
    if template.keys:
        mounts.append({"name": "key", "mountPath": KEY_PATH, "readOnly": True})
    mounts += store_mounts(template.store, template.claim)
    if template.member is not None:
        # Mount the whole volume. The kubelet would create a missing subPath, and the Job must not modify this volume.
        mounts.append({"name": "member", "mountPath": MEMBER_PATH, "readOnly": True})
    if template.fills is not None:
        mounts.append({"name": "data", "mountPath": MEMBER_PATH})
    return {
        "name": CONTAINER,
        "image": template.image,
        "imagePullPolicy": "IfNotPresent",
        "command": list(template.command),
        "env": env,
        "resources": job_resources(template, resources),
        "securityContext": container_security(),
        "terminationMessagePolicy": "File",
        "volumeMounts": mounts,
    }


def _volumes(template: JobTemplate) -> list[Object]:
    volumes: list[Object] = [{"name": "tmp", "emptyDir": {}}]
    if template.tls is not None:
        volumes.append({"name": "tls", "secret": {"secretName": template.tls, "defaultMode": 0o440}})
    if template.keys:
        volumes.append(projected_volume("key", template.keys))
    volumes += store_volumes(template.store, template.claim)
    if template.member is not None:
        volumes.append({"name": "member", "persistentVolumeClaim": {"claimName": template.member, "readOnly": True}})
    if template.fills is not None:
        volumes.append({"name": "data", "persistentVolumeClaim": {"claimName": template.fills}})
    return volumes


def store_volumes(secrets: tuple[SecretFiles, ...], claim: str | None) -> list[Object]:
    """Return the volumes for a store's credentials, and for the PVC of a local store."""
    volumes: list[Object] = []
    if secrets:
        volumes.append(projected_volume("store", secrets))
    if claim is not None:
        volumes.append({"name": "backups", "persistentVolumeClaim": {"claimName": claim}})
    return volumes


def store_mounts(secrets: tuple[SecretFiles, ...], claim: str | None) -> list[Object]:
    mounts: list[Object] = []
    if secrets:
        mounts.append({"name": "store", "mountPath": STORE_PATH, "readOnly": True})
    if claim is not None:
        mounts.append({"name": "backups", "mountPath": LOCAL_PATH})
    return mounts


def claim_label(claim: str | None) -> dict[str, str]:
    """Return the label that identifies a local store's PVC. It is a hash, because a PVC name can be too long."""
    return {names.VOLUME_LABEL: short_digest(claim)} if claim is not None else {}
