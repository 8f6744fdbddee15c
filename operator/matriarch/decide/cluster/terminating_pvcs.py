"""Volumes whose claims somebody deleted. That cannot be taken back: each goes, with its data, when its Pod ends.

So no Pod ends on purpose while its volume is the only one that has the data. Where another has it, on a volume that
stays, the instance is replaced like one that is out of date (`rollout.py`), and gets a new volume by that. Pure.
"""

from __future__ import annotations

from matriarch.decide.cluster.facts import ClusterSnapshot, Instance
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.verdict import Readiness, Verdict

FORGET_REPLACED = "matriarch.dev/forget-replaced"
"""The annotation by which somebody says that data which a Restore in place replaced is not needed: the Restore's uid,
or several with commas."""


def _able(facts: ClusterSnapshot) -> list[Instance]:
    """Those that stay and may lead."""
    return [i for i in facts.instances if i.name in facts.wish.instances and i.name not in facts.wish.nonvoting]


def doomed(i: Instance) -> bool:
    """Its volume goes with its Pod. Where somebody took the finalizer away the claim is gone already, or there is a new
    and empty one, and the Pod still has the old volume."""
    if i.claim is None:
        return i.pod is not None
    return i.claim.terminating or (i.agent is not None and i.agent.claim not in ("", i.claim.uid))


def keeps_replaced(lease: LeaseState, i: Instance) -> bool:
    """Whether this volume has data that a Restore in place replaced, and nobody confirmed yet that it may go. Where a
    Restore ever did that, an agent that does not answer may have some."""
    return bool(lease.replaced) and (i.agent is None or bool(i.agent.kept_data))


def _source_has_it(facts: ClusterSnapshot) -> bool:
    """Of a replica cluster that streams: the other site has all of it, and it can be copied from there again."""
    holder = facts.get(facts.holder) if facts.holder is not None and facts.follows else None
    site = holder.agent.site if holder is not None and holder.agent is not None else None
    return site is not None and site.streaming


def needed(facts: ClusterSnapshot, i: Instance) -> bool:
    """Whether its Pod must not end: nobody who may lead is known to have the data on a volume that stays, or it has
    what a Restore in place replaced, which is nowhere else."""
    if not doomed(i):
        return False
    if i.agent is not None and i.agent.kept_data:
        return True
    if facts.lease is not None and keeps_replaced(facts.lease, i):
        return True
    if _source_has_it(facts):
        return False
    have = facts.streaming_voters | ({facts.holder} if facts.serving else set())
    return not any(o.name in have and o.name != i.name and o.claim is not None and not doomed(o) for o in _able(facts))


def verdict(facts: ClusterSnapshot) -> Verdict | None:
    """What a person has to do where the volumes of all that may lead are doomed; None while one stays."""
    able = _able(facts)
    if not able or not all(doomed(i) for i in able) or _source_has_it(facts):
        return None
    several = len(able) > 1
    message = (
        f"{'Claims were' if several else 'The claim was'} deleted ({', '.join(i.name for i in able)}), which cannot be "
        "taken back: the data goes when the Pod ends, and is on no volume that stays. So no Pod is replaced, and you "
        "should delete none and drain no node. Set the reclaim policy of the PersistentVolume to Retain; "
    )
    if facts.serving:
        more = str(len(facts.wish.instances) + 1)
        if len(able) == 1:  # of two one is copied anew, and writes would wait for that copy
            more += " (one more with durability: required)"
        message += f"then raise spec.instances to {more}: the data is copied, and the number may go back after that."
    else:
        message += "then delete the Pod if it does not serve again, and bring the volume back under a new claim."
    return Verdict(Readiness.STALLED, "VolumeBeingDeleted", message)
