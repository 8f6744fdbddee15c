"""Protect the data on PVCs that a user has deleted.

The deletion cannot be undone, and the volume and its data disappear when the Pod ends. The controller therefore never
deletes a Pod whose volume has the only copy of the data. Once another instance has the data on a volume that stays, the
instance is replaced like an outdated one (`rollout.py`) and gets a new volume. Pure.
"""

from __future__ import annotations

from matriarch.decide.cluster.facts import ClusterSnapshot, Instance
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.verdict import Verdict

FORGET_REPLACED = "matriarch.dev/forget-replaced"
"""The annotation that confirms that the data which an in-place Restore replaced is no longer needed.

Its value is the Restore's UID, or several UIDs separated by commas.
"""


def _electable_instances(facts: ClusterSnapshot) -> list[Instance]:
    """Return the instances that are in the spec and may become primary."""
    return [i for i in facts.instances if i.name in facts.desired.instances and i.name not in facts.desired.nonvoting]


def has_terminating_pvc(instance: Instance) -> bool:
    """Return whether the instance's volume will be deleted with its Pod.

    If a user removed the finalizer, the PVC is already gone or has been replaced by an empty one, while the Pod still
    uses the old volume.
    """
    if instance.claim is None:
        return instance.pod is not None
    return instance.claim.terminating or (
        instance.agent is not None and instance.agent.claim not in ("", instance.claim.uid)
    )


def keeps_replaced(lease: LeaseState, instance: Instance) -> bool:
    """Return whether the volume may have data that an in-place Restore replaced and that no user has released yet.

    If the cluster was ever restored in place, an agent that does not answer is assumed to have such data.
    """
    if (
        instance.claim is not None
        and instance.claim.unprovisioned
        and instance.agent is None
        and not (instance.pod and instance.pod.node)
    ):
        return False  # it never had a volume
    return bool(lease.replaced) and (instance.agent is None or bool(instance.agent.kept_data))


def _can_clone_from_source(facts: ClusterSnapshot) -> bool:
    """Return whether this is a streaming replica cluster, which can clone all its data from the source again."""
    site = facts.primary_agent.site if facts.primary_agent and facts.follows else None
    return site is not None and site.streaming


def must_keep_pod(facts: ClusterSnapshot, instance: Instance) -> bool:
    """Return whether the instance's Pod must be kept, because its terminating PVC may have the only copy of data.

    That is the case if no instance that may lead is known to have the data on a volume that stays. It is also the case
    if the volume has data that an in-place Restore replaced, which exists nowhere else.
    """
    if not has_terminating_pvc(instance):
        return False
    if instance.agent is not None and instance.agent.kept_data:
        return True
    if facts.lease is not None and keeps_replaced(facts.lease, instance):
        return True
    if _can_clone_from_source(facts):
        return False
    with_data = facts.streaming_voters | ({facts.holder} if facts.serving else set())
    return not any(
        peer.name in with_data
        and peer.name != instance.name
        and peer.claim is not None
        and not has_terminating_pvc(peer)
        for peer in _electable_instances(facts)
    )


def verdict(facts: ClusterSnapshot) -> Verdict | None:
    """Return instructions for the user if all instances that may lead have terminating PVCs, otherwise None."""
    electable = _electable_instances(facts)
    if not electable or not all(has_terminating_pvc(i) for i in electable) or _can_clone_from_source(facts):
        return None
    subject = "The PVCs were" if len(electable) > 1 else "The PVC was"
    names = ", ".join(instance.name for instance in electable)
    message = (
        f"{subject} deleted ({names}), which "
        "cannot be undone. The data is deleted when the Pod terminates, and no other volume has it, so no "
        "Pod is replaced. Do not delete a Pod or drain a node. Set the reclaim policy of the "
        "PersistentVolume to Retain; "
    )
    if facts.serving:
        more = str(len(facts.desired.instances) + 1)
        if len(electable) == 1:  # one of the two instances would be re-cloned, and writes would wait for that
            more += " (one more with durability: required)"
        message += f"then raise spec.instances to {more} to copy the data. You can lower the number again afterwards."
    else:
        message += "then delete the Pod if it does not recover, and reattach the volume with a new PVC."
    return Verdict.stalled("VolumeBeingDeleted", message)
