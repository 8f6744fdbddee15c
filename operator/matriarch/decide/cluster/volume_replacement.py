"""Move a cluster to another storage class or to smaller volumes, one volume at a time. Pure.

Only an edit of `spec.storage` starts this. Volumes also differ from the spec after an expansion by hand, after they
were adopted or reattached, or when the default class changes, and none of that is a request to delete them.

A PVC has the name of its instance, so an instance cannot have two. The cluster therefore first gets a temporary
instance on the new storage, which also shows that the storage works. A PVC is deleted only while every other instance
has caught up, so there are never fewer complete copies than `spec.instances`. `rollout.py` then replaces the Pod, as
for any deleted PVC. The primary switches over before its PVC is deleted. An ordinary scale-down removes the temporary
instance. Each step follows from the PVCs as they are, so a restart or a further edit needs no special handling.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

from matriarch.common.progress import size
from matriarch.decide.cluster import rollout, storage_class, switchover, terminating_pvcs
from matriarch.decide.cluster.actions import Action, BeginSwitchover, DeletePod, DiscardClaim, ReplaceClaim
from matriarch.decide.cluster.assessment import describe, is_instance_ready
from matriarch.decide.cluster.facts import Claim, ClusterSnapshot, DesiredCluster, Instance, StorageState
from matriarch.decide.cluster.lag import lag_bytes
from matriarch.decide.cluster.volume_growth import size_text
from matriarch.decide.verdict import Verdict
from matriarch.postgres.lsn import SEGMENT_SIZE

MAX_INSTANCES = 9
MAX_FILL = 0.8  # of a smaller volume; the rest is for the file system, the ballast and the WAL of the clone
MAX_LAG = 4 * SEGMENT_SIZE
MAX_ARCHIVE_DELAY = 2.0  # seconds; a busy primary always has a segment in flight
SCHEDULING_TIMEOUT = timedelta(minutes=5)


def record_edit(before: StorageState | None, desired: DesiredCluster) -> StorageState:
    """Compare the spec with the one seen last. Without that, as after an operator upgrade, nothing was edited."""
    # The autoscaler's size is not the user's, and falls back to the spec's when autoscaling is switched off.
    requested = 0 if desired.autoscales_storage else desired.storage
    if before is None:
        return StorageState(requested, desired.storage_class)
    largest = max(before.size, before.shrinking_from)
    return StorageState(
        requested,
        desired.storage_class,
        changing_class=before.changing_class or before.storage_class != desired.storage_class,
        shrinking_from=largest if 0 < requested < largest else 0,
        temporary_instance=before.temporary_instance,
    )


def can_add_instance(instances: int, electable: int) -> bool:
    return electable > 1 and instances < MAX_INSTANCES


def is_running(facts: ClusterSnapshot) -> bool:
    state = _state(facts)
    return state.changing_class or state.shrinking_from > 0 or state.temporary_instance


def is_outdated(facts: ClusterSnapshot, instance: Instance) -> bool:
    """Return whether an edit of the spec asks for another volume than the instance has."""
    if instance.claim is None or instance.claim.terminating:
        return False
    # Any replacement checks the class. The operator may have used an edit of it, and crashed before recording that.
    return _is_too_large(facts, instance.claim) or (is_running(facts) and _has_other_class(facts, instance.claim))


def allows_smaller_volume(facts: ClusterSnapshot) -> bool:
    """Return whether a new volume may be smaller than the existing ones."""
    is_measured = facts.holder is None or facts.primary_agent is not None
    return _state(facts).shrinking_from > 0 and is_measured and not _lack_of_space(facts)


def step(facts: ClusterSnapshot, now: datetime) -> tuple[list[Action], StorageState, Verdict | None]:
    """Return the next step, the state to save, and a verdict unless there is nothing to do now."""
    state = _state(facts)
    if not is_running(facts):
        return [], state, None
    members = [i for i in facts.instances if i.name in facts.desired.instances]
    temporary = facts.get(facts.desired.temporary)
    regular = [i for i in members if i is not temporary]
    if not any(is_outdated(facts, i) for i in regular):
        is_copy = temporary is not None and temporary.claim is not None and temporary.claim.bound
        if is_copy and (waiting := _wait_for(facts, regular, now)):
            return [], state, waiting
        verdict = _working(f"Removing the temporary instance {temporary.name}.") if temporary else None
        return [], StorageState(state.size, state.storage_class), verdict
    if discarded := _discard_unprovisioned(facts, members):
        return discarded, state, _working("Recreating a PVC that got no volume.")
    if problem := _obstacle(facts, regular):
        return [], state, _blocked(problem)
    if temporary is None:
        is_measured = facts.primary_agent is not None
        return [], replace(state, temporary_instance=is_measured), _working("Adding a temporary instance.")
    actions, verdict = _replace_next(facts, members, now)
    return ([], state, None) if actions and rollout.is_held(facts) else (actions, state, verdict)


def advice(facts: ClusterSnapshot) -> str:
    """Return a warning if volumes differ from the spec although no edit asked to replace them."""
    desired = facts.desired
    differences = set()
    for claim in (i.claim for i in facts.instances if i.name in desired.instances):
        if claim is not None and claim.bound and claim.requested > desired.storage:
            differences.add(f"the size {size_text(claim.requested)}")
        if claim is not None and claim.bound and desired.storage_class and _has_other_class(facts, claim):
            differences.add(f'the class "{claim.storage_class}"')
    if not differences or is_running(facts):
        return ""
    return (
        f"Unlike spec.storage, some volumes have {' and '.join(sorted(differences))}. Set that in the spec; only "
        "an edit of spec.storage replaces volumes."
    )


def _state(facts: ClusterSnapshot) -> StorageState:
    return record_edit(facts.memory.storage, facts.desired)


def _is_too_large(facts: ClusterSnapshot, claim: Claim) -> bool:
    return _state(facts).shrinking_from > 0 and claim.requested > facts.desired.storage


def _has_other_class(facts: ClusterSnapshot, claim: Claim) -> bool:
    if (desired := facts.desired.storage_class) is not None:
        return desired not in (claim.storage_class, claim.requested_class)  # an admission policy may rewrite the class
    defaults = {i.claim.storage_class for i in facts.instances if i.claim is not None and i.claim.requested_class == ""}
    return bool(claim.requested_class) and claim.storage_class not in defaults


def _discard_unprovisioned(facts: ClusterSnapshot, members: list[Instance]) -> list[Action]:
    """Delete an outdated PVC that has no volume yet, unless it would be created again unchanged."""
    for i in members:
        if i.claim is None or not i.claim.unprovisioned or not is_outdated(facts, i):
            continue
        if _has_other_class(facts, i.claim) or allows_smaller_volume(facts):
            pod = [DeletePod(i.name, i.pod.uid, "spec.storage was corrected")] if i.pod is not None else []
            return [*pod, DiscardClaim(i.name, i.claim.uid)]
    return []


def _obstacle(facts: ClusterSnapshot, regular: list[Instance]) -> str:
    """Return what the user has to change before any further volume is replaced, or an empty string."""
    if not can_add_instance(len(regular), sum(i.name not in facts.desired.nonvoting for i in regular)):
        return (
            "Replacing volumes needs a replica that can take over, and adds one instance. Until it has finished, set "
            f"spec.instances to between 2 and {MAX_INSTANCES - 1}, with two that are neither delayed nor cascading"
        )
    if kept := [i.name for i in facts.instances if i.agent is not None and i.agent.kept_data]:
        return (
            f"Data that an in-place Restore replaced is still on {', '.join(kept)}. Set the annotation "
            f"{terminating_pvcs.FORGET_REPLACED} when it is no longer needed"
        )
    return _lack_of_space(facts)


def _lack_of_space(facts: ClusterSnapshot) -> str:
    primary = facts.primary
    if primary is None or primary.claim is None or primary.agent is None:
        return ""
    if not _is_too_large(facts, primary.claim) and not primary.agent.shared_disk:  # a directory can outgrow its PVC
        return ""
    if (used := primary.agent.used_bytes) <= facts.desired.storage * MAX_FILL:
        return ""
    return f"{primary.name} uses {size(used)}. Raise spec.storage.size to more than {size(int(used / MAX_FILL))}"


def _replace_next(facts: ClusterSnapshot, members: list[Instance], now: datetime) -> tuple[list[Action], Verdict]:
    """Replace a replica's volume, or switch over if only the primary's is left."""
    due = [i for i in members if is_outdated(facts, i) and i.name != facts.holder]
    # An incomplete copy comes first, or the others would wait for it. The temporary instance tries the storage.
    target = min(due, key=lambda i: (not _missing(facts, i), i.name != facts.desired.temporary), default=None)
    if waiting := _wait_for(facts, [i for i in members if i is not target], now) or _wait_for_archive(facts):
        return [], waiting
    assert facts.holder is not None
    assert facts.lease is not None
    if target is None:
        to = switchover.best_target(facts, among=frozenset(facts.desired.instances) - {facts.desired.temporary})
        if to is None:
            return [], _working("Waiting for a replica that can take over.")
        return [BeginSwitchover(facts.holder, to, "rolling update")], _working(f"Switching over to {to}.")
    if terminating_pvcs.keeps_replaced(facts.lease, target):
        return [], _working(f"Waiting for {target.name}: {describe(target)}.")
    assert target.claim is not None
    return [ReplaceClaim(target.name, target.claim.uid)], _working(f"Replacing the volume of {target.name}.")


def _wait_for(facts: ClusterSnapshot, instances: list[Instance], now: datetime) -> Verdict | None:
    """Return a verdict unless a primary serves and each of the instances is a complete copy of it."""
    if not facts.serving:
        return _working("Waiting for a primary that accepts clients.")
    for i in instances:
        if not (missing := _missing(facts, i)):
            continue
        if unavailable := storage_class.diagnose(i.claim, i.pod, now):
            return unavailable
        if i.pod is not None and not i.pod.node and now - (i.pod.created or now) >= SCHEDULING_TIMEOUT:
            return _blocked(f"{i.name}: {missing}. Correct what `kubectl describe pvc/{i.name} pod/{i.name}` reports")
        return _working(f"Waiting for {i.name}: {missing}.")
    return None


def _missing(facts: ClusterSnapshot, instance: Instance) -> str:
    """Return why the instance does not count as a complete copy, or an empty string if it does."""
    if instance.agent is None or not is_instance_ready(instance) or terminating_pvcs.has_terminating_pvc(instance):
        return describe(instance)
    if instance.name == facts.holder or instance.name in facts.desired.delayed:
        return ""
    if instance.agent.volume != "ok" and not is_outdated(facts, instance):
        return "its new volume is nearly full; raise spec.storage.size"
    votes = instance.name not in facts.desired.nonvoting
    streams = instance.name in facts.streaming_voters if votes else instance.agent.streaming
    if not streams or (lag_bytes(facts, instance) or 0) > MAX_LAG:
        return "it is catching up"
    if votes and facts.primary_agent and (slots := facts.primary_agent.logical_slots - instance.agent.logical_slots):
        return f"it gets the logical slots {', '.join(sorted(slots))} only when their consumers read from them"
    return ""


def _wait_for_archive(facts: ClusterSnapshot) -> Verdict | None:
    """A clone lacks earlier WAL, so WAL that is not archived yet may exist only on the old volumes."""
    if not facts.desired.archives or facts.follows:
        return None
    archive = facts.primary_agent.archive if facts.primary_agent else None
    if archive is None or (archive.pending and (archive.error or archive.oldest_pending > MAX_ARCHIVE_DELAY)):
        return _working("Waiting for pending WAL to be archived; see status.walArchive.")
    return None


def _working(detail: str) -> Verdict:
    return Verdict.working("ReplacingVolumes", f"Applying spec.storage. {detail}")


def _blocked(problem: str) -> Verdict:
    message = f"{problem}, or revert spec.storage. The cluster keeps running on its current volumes."
    return Verdict.stalled("VolumeReplacementBlocked", message)
