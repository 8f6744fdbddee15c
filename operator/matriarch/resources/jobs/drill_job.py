"""Build the Job for a restore drill: a backup Job with an extra volume for a temporary PostgreSQL instance.

The Job has no ServiceAccount and no client certificate. It reads the store and the encryption key, and mounts a local
store read-only, so it cannot change the cluster or its backups. Its volume is deleted with its Pod. An evicted Pod
counts as a failed attempt, because an instance that outgrows the node would otherwise be evicted and retried forever.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from matriarch.common import scratch
from matriarch.common.units import quantity
from matriarch.resources.blueprint import Object
from matriarch.resources.containers import mount_volume
from matriarch.resources.jobs.job import JobTemplate, job, job_resources, labels

FOLDER = "/var/lib/matriarch-drill"
RETRIES = 2
"""The number of Pod failures that the Job tolerates."""
STARTUP_ALLOWANCE = 900
"""Seconds added to the drill's own timeout for scheduling, volume provisioning, the image pull and retry backoff."""
FINISHED_TTL = 24 * 3600
"""Seconds that a finished Job and its log are kept, so that a controller still finds the result after an outage.

A volume from a storage class exists as long as the finished Pod does. The controller therefore shortens the TTL of such
a Job once its result is in a status.
"""
REQUESTS: Mapping[str, str] = {"cpu": "100m", "memory": "512Mi"}
LIMITS: Mapping[str, str] = {"memory": "1Gi"}
STORAGE_FIELDS: Mapping[str, str] = {
    "drill": "spec.drill.storage",
    "rehearse": "spec.rehearsal.storage",
    "upgrade": "spec.upgradeRehearsal.storage",
    "tables": "spec.tables.storage",
    "undo": "spec.undo.storage",
}
"""By a Job's purpose, the field of its owner that configures the volume."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillVolume:
    """A drill's volume. `size` is a quantity. `needed` is the bytes of node disk required to schedule the Pod."""

    size: str
    needed: int
    storage_class: str | None = None
    """None means an emptyDir on the node's disk."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillJobTemplate:
    """The settings that distinguish a drill's Job from other Jobs."""

    timeout: int
    """The timeout of the drill itself, in seconds."""
    volume: DrillVolume
    requests: Mapping[str, str] = field(default_factory=dict)
    limits: Mapping[str, str] = field(default_factory=dict)
    memory: str = LIMITS["memory"]
    """The default limit that the backup's files call for."""
    restore_memory: str | None = None
    """The lowest memory limit among the Jobs that would restore this backup, before `jobResources` apply."""


def drill_job(template: JobTemplate, drill: DrillJobTemplate) -> Object:
    """Build the Job to create. Its Pod template is never changed afterwards."""
    # A drill can wait, and must not preempt other Pods.
    manifest = job(replace(template, account=None, priority_class=None, deadline=drill.timeout))
    spec = manifest["spec"]
    spec["backoffLimit"] = RETRIES
    spec["activeDeadlineSeconds"] = drill.timeout + STARTUP_ALLOWANCE
    spec["ttlSecondsAfterFinished"] = FINISHED_TTL
    policy = spec["podFailurePolicy"]
    policy["rules"] = [rule for rule in policy["rules"] if rule["action"] != "Ignore"]
    pod = spec["template"]["spec"]
    container = pod["containers"][0]
    container["resources"] = job_resources(
        template, _resources(drill, template.memory), {*drill.requests, *drill.limits}
    )
    if drill.restore_memory is not None:
        limit = job_resources(template, {"requests": {}, "limits": {"memory": drill.restore_memory}})["limits"][
            "memory"
        ]
        container["env"].append({"name": "MATRIARCH_RESTORE_MEMORY", "value": str(int(quantity(limit)))})
    container["env"].append({"name": scratch.FIELD_VARIABLE, "value": STORAGE_FIELDS.get(template.purpose, "storage")})
    if drill.volume.storage_class is None:
        container["env"].append({"name": scratch.LIMIT_VARIABLE, "value": str(int(quantity(drill.volume.size)))})
    for mount in container["volumeMounts"]:
        mount["readOnly"] = mount["name"] != "tmp"
    mount_volume(pod, {"name": "drill", **_volume(template, drill.volume)}, FOLDER)
    return manifest


def has_claim(manifest: Object) -> bool:
    """Return whether this Job's Pods have an ephemeral PVC, which stays allocated until they are deleted."""
    return any("ephemeral" in volume for volume in manifest["spec"]["template"]["spec"].get("volumes") or ())


def _resources(drill: DrillJobTemplate, memory: str) -> Object:
    least = {**LIMITS, "memory": max(LIMITS["memory"], drill.memory, memory, key=quantity)}
    # Omit a default request if the user set that limit, and vice versa, so that the two never conflict.
    requests = {**{k: v for k, v in REQUESTS.items() if k not in drill.limits}, **drill.requests}
    limits = {**{k: v for k, v in least.items() if k not in drill.requests}, **drill.limits}
    if drill.volume.storage_class is None:
        requests.setdefault("ephemeral-storage", str(drill.volume.needed))
    return {"requests": requests, "limits": limits}


def _volume(job_template: JobTemplate, volume: DrillVolume) -> Object:
    if volume.storage_class is None:
        return {"emptyDir": {"sizeLimit": volume.size}}
    claim = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": volume.storage_class,
        "resources": {"requests": {"storage": volume.size}},
    }
    template = {"metadata": {"labels": labels(job_template.cluster, job_template.purpose)}, "spec": claim}
    return {"ephemeral": {"volumeClaimTemplate": template}}
