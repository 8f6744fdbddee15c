"""List the messages that a support bundle keeps. Every other message is left out. Pure.

A message is listed by its reason, its condition, its field or its logger. Add one only if it cannot quote the error or
the result of a statement that reads rows. `decide/public_reasons.py` has the reasons of our own resources.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from matriarch.decide.objects import labels_of
from matriarch.decide.public_reasons import PUBLIC_REASONS
from matriarch.kube.client import Object
from matriarch.resources.search import SEARCH_OF

_CONDITIONS = """
    Available Hibernated FollowsSource PrimarySlow LoginsSucceed SyncDegraded PossibleLoss ReplicasHealthy
    InstancesSpread VolumePressure VolumesExpanded Autoscaling CacheAvailable PoolerAvailable OwnCertificate Advice
    InstanceWarnings BackupHealthy ArchivingWal BackupsEncrypted BackupKeySaved BackupKeysPresent StoreIntact WalExpiry
    WalContinuous Shipping ObjectivesMet WritesNotRestored ReplacedDataKept Suspect Suspended ImageSupported
    Migrating
"""
_CONDITIONS_BY_REASON = ("Ready", "Reconciling", "Stalled", "Waiting", "Complete", "Failed")
_HEALTH_EVENT = re.compile(r"(?P<type>\w+) (?:is (?:True|False|Unknown)|has cleared)")

_KUBERNETES_KINDS = ("Pod", "Job", "PersistentVolumeClaim")
_KUBERNETES_REASONS = """
    Scheduled FailedScheduling Unschedulable Preempted Evicted NodeNotReady TaintManagerEviction TerminationByKubelet
    EvictionByEvictionAPI DeletionByTaintManager DeletionByPodGC PreemptionByScheduler
    Pulling Pulled Created Started Killing Failed BackOff Unhealthy ContainersNotReady ContainersNotInitialized
    CrashLoopBackOff ErrImagePull ImagePullBackOff InvalidImageName CreateContainerConfigError FailedCreatePodSandBox
    FailedMount FailedAttachVolume SuccessfulAttachVolume FailedBinding WaitForFirstConsumer ExternalProvisioning
    Provisioning ProvisioningFailed ProvisioningSucceeded Resizing VolumeResizeFailed FileSystemResizeRequired
    SuccessfulCreate FailedCreate Completed BackoffLimitExceeded DeadlineExceeded PodFailurePolicy
"""

# Messages that have no reason beside them, by the start of their path.
_FIELDS = {
    "DatabaseCluster": (
        "status.instanceStatuses.",
        "status.lastFailoverCause",
        "status.switchover.",
        "status.sync.",
        "status.replica.",
        "status.backup.",
        "status.walArchive.",
        "status.recoveryFault.",
        "status.recoveryGap.",
        "status.recoveryWindow.",
        "status.restorePoints.",
        "status.postgresVersion",
    ),
    "Backup": ("status.progress.", "status.physical.", "status.postgresVersion"),
    "BackupSchedule": ("status.timing", "status.drill.timing", "status.retention."),
    "Restore": ("status.notRestored",),
    "Lease": ("metadata.annotations.",),
    "Insights": ("findings.title", "findings.fix", "skipped.check", "skipped.fix"),
}

_JOBS = ("backup", "verify", "restore", "predecessor", "probe", "locate", "retain", "tend")
_LOGGERS = (
    "matriarch.agent",
    "matriarch.transition",
    "matriarch.supervisor",
    "matriarch.heartbeat",
    "matriarch.pooler",
    "matriarch.archive",
    "matriarch.backup",
    "matriarch.repository",
    "matriarch.jobs",
    "matriarch.kube",
    "matriarch.sqlite",
    "matriarch.monitor",
    "matriarch.logs",
)
_REBUILDS_INDEXES = "matriarch.agent.collations"  # The expression of an index can fail on a row.
_BACKGROUND_PROCESSES = (
    "postmaster",
    "startup",
    "checkpointer",
    "background writer",
    "walwriter",
    "walreceiver",
    "archiver",
)


def is_safe_message(kind: str, path: str, holder: Mapping[str, Any]) -> bool:
    """Return whether the message at this dotted path stays. `holder` is the condition, Event or other map that has it.

    For an Event, `kind` is that of its subject.
    """
    if path.startswith(_FIELDS.get(kind, ())):
        return True
    if path.rpartition(".")[2] != "message":
        return False
    reason = holder.get("reason")
    if kind in _KUBERNETES_KINDS:  # A termination message can be any part of a log.
        return reason in _KUBERNETES_REASONS.split() and ".terminated." not in path
    if path == "status.conditions.message" and holder.get("type") not in _CONDITIONS_BY_REASON:
        return holder.get("type") in _CONDITIONS.split()
    if reason in ("HealthDegraded", "Healthy"):
        described = _HEALTH_EVENT.match(holder["message"])
        return described is not None and described["type"] in _CONDITIONS.split()
    return reason in PUBLIC_REASONS


def has_safe_log(pod: Object) -> bool:
    """Return whether the Pod is an instance, a pooler or a listed Job. The others work on rows or run a user's SQL."""
    labels = labels_of(pod)
    return labels.get("matriarch.dev/job") in (None, *_JOBS) and SEARCH_OF not in labels


def is_safe_logger(logger: str, process: object = None) -> bool:
    """Return whether a logger's messages stay. `process` is the kind of PostgreSQL's process that wrote the line."""
    if logger == "postgres":
        return process in _BACKGROUND_PROCESSES
    return logger.startswith(_LOGGERS) and logger != _REBUILDS_INDEXES
