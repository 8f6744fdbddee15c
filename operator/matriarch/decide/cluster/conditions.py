"""Choose the status conditions of a DatabaseCluster."""

from __future__ import annotations

from datetime import datetime

from matriarch.common.progress import size
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.decide.cluster import old_image, terminating_pvcs
from matriarch.decide.cluster.assessment import (
    describe_unready_poolers,
    free_space_note,
    is_instance_ready,
    not_committing,
    without_stream,
    writes_stopped,
)
from matriarch.decide.cluster.facts import ClusterSnapshot
from matriarch.decide.cluster.volume_growth import unfinished_expansion
from matriarch.decide.cluster.volume_replacement import is_outdated
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition, readiness_conditions
from matriarch.decide.ha.lease import UNKNOWN, LeaseState, describe_hold
from matriarch.decide.instance.disk_space import how_to_add_space
from matriarch.decide.verdict import Verdict

LOSS_SEEN = "matriarch.dev/loss-seen"
"""The annotation that acknowledges a possible data loss. Its value is the epoch of the loss."""

_LOGIN_FAULTS = {
    "authentication": (
        "AuthenticationFailed",
        "authentication fails. Restart applications that have an old password, and check your pg_hba rules",
    ),
    "too_many_connections": (
        "TooManyConnections",
        "a connection limit is reached. Close idle sessions, use a pooler, or raise the limit",
    ),
    "unknown_database": (
        "UnknownDatabase",
        "the database does not exist. Correct its name in the client or its health check",
    ),
}
"""The reason and the explanation for each cause that an agent reports."""


def cluster_conditions(facts: ClusterSnapshot, verdict: Verdict, now: datetime) -> list[Condition]:
    """Return the conditions of a DatabaseCluster, except those that other reconcilers write (BackupHealthy)."""
    candidates = [
        *readiness_conditions(verdict),
        _available(facts, verdict),
        *_replication(facts, now),
        _replaced_data_condition(facts),
        _volume_pressure(facts),
        _volumes_expanded(facts),
        _pooler(facts) if facts.desired.poolers else None,
        _primary_slow(facts),
        _logins_succeed(facts),
        _data_intact(facts),
        old_image.condition(facts),
        _advice(facts),
        _instance_warnings(facts),
    ]
    return [condition for condition in candidates if condition is not None]


def _available(facts: ClusterSnapshot, verdict: Verdict) -> Condition | None:
    if facts.follows:
        return None  # `decide/replica_cluster/status.py` sets Available for a replica cluster
    if not facts.serving:
        return Condition(ConditionType.AVAILABLE, "False", verdict.reason, verdict.message)
    if (full := writes_stopped(facts)) is not None:
        cause = verdict if verdict.reason in ("VolumeFull", "VolumeGrowing") else full
        return Condition(ConditionType.AVAILABLE, "False", cause.reason, cause.message)
    if (stuck := not_committing(facts)) is not None:
        return Condition(ConditionType.AVAILABLE, "False", stuck.reason, stuck.message)
    return Condition(ConditionType.AVAILABLE, "True", "PrimaryServes", f"{facts.holder} accepts writes.")


def _replication(facts: ClusterSnapshot, now: datetime) -> list[Condition]:
    lease = facts.lease
    if lease is None:
        return []
    result = []
    if len(facts.desired.instances) > 1:
        if lease.opened:
            result.append(_synchronous(facts))
        if lease.opened or (facts.follows and lease.holder is not None):
            result.append(_replicas_healthy_condition(facts, now))
    if (lost := _possible_loss_condition(facts, lease)) is not None:
        result.append(lost)
    return result


def _volume_pressure(facts: ClusterSnapshot) -> Condition | None:
    details = []
    all_share_a_disk = True
    for instance in facts.instances:
        if instance.agent is not None and instance.agent.volume != "ok":
            details.append(f"{instance.name}: its volume is {instance.agent.volume}{free_space_note(instance)}")
            all_share_a_disk &= instance.agent.shared_disk
    if not details:
        return None
    fix = how_to_add_space(shared_disk=all_share_a_disk)
    return Condition(ConditionType.VOLUME_PRESSURE, "True", "SeeMessage", f"{'; '.join(details)}. {fix}.")


def _volumes_expanded(facts: ClusterSnapshot) -> Condition | None:
    claims = {
        instance.name: instance.claim
        for instance in facts.instances
        if instance.name in facts.desired.instances and not is_outdated(facts, instance)
    }
    if expansion := unfinished_expansion(claims, facts.desired.storage):
        return Condition(ConditionType.VOLUMES_EXPANDED, "False", expansion.reason, expansion.message)
    return None


def _advice(facts: ClusterSnapshot) -> Condition | None:
    if not facts.desired.advice:
        return None
    return Condition(ConditionType.ADVICE, "True", "ReviewSpec", " ".join(facts.desired.advice))


def _instance_warnings(facts: ClusterSnapshot) -> Condition | None:
    warnings = []
    for instance in facts.instances:
        if instance.agent is not None:
            warnings += [f"{instance.name}: {warning}" for warning in instance.agent.warnings]
    if not warnings:
        return None
    return Condition(ConditionType.INSTANCE_WARNINGS, "True", "SeeMessage", "; ".join(warnings)[:MAX_STATUS_TEXT])


def possible_loss(facts: ClusterSnapshot) -> Condition | None:
    return _possible_loss_condition(facts, facts.lease) if facts.lease is not None else None


def _primary_slow(facts: ClusterSnapshot) -> Condition | None:
    """Return the PrimarySlow condition while the primary reports slow commits or logins."""
    primary = facts.primary
    if primary is None or primary.agent is None or not primary.agent.slow:
        return None
    limit = primary.pod.cpu_limit if primary.pod is not None else ""
    match primary.agent.slow:
        case "cpu" if limit:
            reason = "CpuLimited"
            cause = f"CPU. Reduce the load, or raise its CPU limit of {limit}"
        case "cpu":
            reason = "CpuContention"
            cause = "CPU. Reduce the load on its node, or raise its CPU request"
        case "disk":
            reason = "SlowDisk"
            cause = "its volume. Reduce the writes, or use faster storage"
        case _:
            reason = "SlowResponses"
            cause = "a lock or a hung process. Check pg_stat_activity and its log"
    return Condition(
        ConditionType.PRIMARY_SLOW, "True", reason, f"{primary.name} responds slowly, probably waiting for {cause}."
    )


def _logins_succeed(facts: ClusterSnapshot) -> Condition | None:
    """Return the LoginsSucceed condition while logins keep failing. A count in its message would cause writes."""
    for cause, (reason, explanation) in _LOGIN_FAULTS.items():
        affected = [i.name for i in facts.instances if i.agent is not None and i.agent.failing_logins == cause]
        if affected:
            message = (
                f"Logins keep failing on {', '.join(affected)}, because {explanation}. "
                f"`kubectl logs {affected[0]}` shows the user and the client's address."
            )
            return Condition(ConditionType.LOGINS_SUCCEED, "False", reason, message)
    return None


def _data_intact(facts: ClusterSnapshot) -> Condition | None:
    damaged = [i.name for i in facts.instances if i.agent is not None and i.agent.checksum_failed]
    if not damaged:
        return None
    message = (
        f"PostgreSQL has read a page with a wrong checksum on {', '.join(damaged)}. Check the storage. Switch over to "
        "an intact instance and re-clone the damaged one, or restore a backup; either clears this condition. After "
        "another kind of repair, clear it with SELECT pg_stat_reset() in that database on that instance."
    )
    return Condition(ConditionType.DATA_INTACT, "False", "ChecksumFailure", message)


def _possible_loss_condition(facts: ClusterSnapshot, lease: LeaseState) -> Condition | None:
    """Return the PossibleLoss condition after a takeover that may have lost writes, until a user acknowledges it."""
    loss = lease.loss
    if loss is None or facts.desired.loss_seen == str(loss.epoch):
        return None
    manner = "by force" if loss.forced else "without waiting for its replicas"
    if loss.wal == UNKNOWN:
        details = f"The new primary continued from {loss.position}. An unknown amount of later WAL is lost."
    else:
        extent = f"at least {size(loss.missing)} of WAL are missing" if loss.missing else "none of that WAL is missing"
        details = (
            f"Its last reported WAL position was {loss.wal}, and the new primary continued from "
            f"{loss.position}: {extent}. Any writes after that report are lost."
        )
    message = (
        f"{loss.holder.instance} was replaced {manner} at epoch {loss.epoch}. {details} After reviewing the loss, "
        f"annotate the cluster with {LOSS_SEEN}={loss.epoch} to clear this condition."
    )
    return Condition(ConditionType.POSSIBLE_LOSS, "True", "ForcedTakeover" if loss.forced else "AsyncFailover", message)


def _replaced_data_condition(facts: ClusterSnapshot) -> Condition | None:
    """Return the ReplacedDataKept condition while volumes keep data that an in-place Restore replaced.

    The data is kept until a user confirms that it is no longer needed.
    """
    copies: list[tuple[str, str]] = []
    for instance in facts.instances:
        if instance.agent is not None:
            copies += [(instance.name, uid) for uid in instance.agent.kept_data]
    if not copies:
        return None
    locations = ", ".join(f"{name}: data from before {describe_hold(uid)}" for name, uid in copies)
    uids = ",".join(dict.fromkeys(uid for _, uid in copies))
    message = (
        f"Replaced data is kept and uses disk space ({locations}). Annotate the cluster with "
        f"{terminating_pvcs.FORGET_REPLACED}={uids} when it is no longer needed."
    )
    return Condition(ConditionType.REPLACED_DATA_KEPT, "True", "NotConfirmed", message[:MAX_STATUS_TEXT])


def _replicas_healthy_condition(facts: ClusterSnapshot, now: datetime) -> Condition:
    """Return the ReplicasHealthy condition from the replicas' own diagnoses and the primary's list of streams.

    Both are needed, because a replica that cannot reach the primary diagnoses no fault.
    """
    faults = [(i.name, i.agent.fault) for i in facts.instances if i.agent is not None and i.agent.fault is not None]
    messages = []
    for name, fault in faults:
        note = f" ({fault.note})" if fault.note else ""
        messages.append(f"{name}: {fault.why}; remedy: {fault.remedy}{note}")
    skipped = {facts.holder, *(name for name, _ in faults)}
    for instance in facts.instances:
        problem = None if instance.name in skipped else without_stream(facts, instance, now)
        if problem:
            messages.append(problem)
    if not messages:
        return Condition(ConditionType.REPLICAS_HEALTHY, "True", "NothingFound", "No replica needs repair.")
    reason = faults[0][1].kind if faults else "NoStream"
    return Condition(ConditionType.REPLICAS_HEALTHY, "False", reason, "; ".join(messages)[:MAX_STATUS_TEXT])


def _synchronous(facts: ClusterSnapshot) -> Condition:
    """Return the SyncDegraded condition, which shows whether commits wait for as many replicas as the spec requests."""
    lease = facts.lease
    assert lease is not None
    if lease.mode == "alone" and facts.desired.asynchronous:
        message = f"No replica has caught up enough yet to take over from {facts.holder}."
        return Condition(ConditionType.SYNC_DEGRADED, "True", "Alone", message)
    if lease.mode == "alone" and not facts.desired.number:
        message = "Commits do not wait for replicas: all replicas are delayed or cascading, and never take over."
        return Condition(ConditionType.SYNC_DEGRADED, "False", "NoneVotes", message)
    if lease.mode == "alone":
        enough = (
            f"{facts.desired.number} replicas have"
            if facts.desired.required and facts.desired.number > 1
            else "one replica has"
        )
        message = (
            f"{facts.holder} acknowledges writes alone, so they could be lost if it fails. Synchronous "
            f"replication resumes as soon as {enough} caught up."
        )
        return Condition(ConditionType.SYNC_DEGRADED, "True", "Alone", message)
    streaming = len(facts.streaming_voters)
    if lease.mode == "async" and facts.desired.asynchronous:
        message = f"Replication is asynchronous, as the spec requests; {streaming} replicas are streaming."
        return Condition(ConditionType.SYNC_DEGRADED, "False", "Asynchronous", message)
    if lease.mode == "async":
        message = "Commits do not wait for replicas yet: fewer have caught up than the spec requires."
        return Condition(ConditionType.SYNC_DEGRADED, "True", "Asynchronous", message)
    if facts.serving and streaming < lease.k:
        message = f"{streaming} of {lease.k} required replicas are streaming; writes wait for the others."
        return Condition(ConditionType.SYNC_DEGRADED, "True", "TooFewReplicas", message)
    if lease.k < facts.desired.number:
        message = f"Commits wait for {lease.k} of the {facts.desired.number} requested replicas until more catch up."
        return Condition(ConditionType.SYNC_DEGRADED, "True", "FewerReplicas", message)
    return Condition(
        ConditionType.SYNC_DEGRADED,
        "False",
        "Synchronous",
        f"Commits wait for {lease.k} of {len(lease.voters)} replicas.",
    )


def _pooler(facts: ClusterSnapshot) -> Condition:
    ready = {pooler.name for pooler in facts.poolers if pooler.ready}
    unavailable = [name for name in facts.desired.poolers if name not in ready]
    if unavailable:
        return Condition(
            ConditionType.POOLER_AVAILABLE, "False", "NoPod", f"No Pod of {', '.join(unavailable)} accepts connections."
        )
    message = describe_unready_poolers(facts) or f"Connections are accepted by {', '.join(facts.desired.poolers)}."
    readers = [name for name in facts.desired.poolers if name.endswith("-ro")]
    if readers and not any(is_instance_ready(i) and i.name != facts.holder for i in facts.instances):
        message += f" {readers[0]} cannot serve queries: no replica is ready."
    return Condition(ConditionType.POOLER_AVAILABLE, "True", "PodsReady", message)
