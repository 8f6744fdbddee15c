"""The steps specific to restoring a physical backup in place: stop the cluster, then start it on the restored data.

The cluster is stopped by a hold in its Lease, and its own data is untouched until the hold is lifted. If the Restore
gives up, is deleted or cannot continue, the cluster's reconciler removes the hold (`decide/cluster/plan.py`). Pure.
"""

from __future__ import annotations

from datetime import timedelta

from matriarch.decide.restore.facts import HoldFacts, Mode, RestoreFacts, RestorePlan, Step
from matriarch.decide.restore.steps import READY_WITHIN, at_work, done, failed, late, target_lost, unknown
from matriarch.decide.verdict import Readiness, Verdict

STOP_WITHIN = timedelta(minutes=15)
"""How long Pods may take to terminate. On an unavailable node they would never finish."""

LONGEST = timedelta(hours=24)
"""The limit for work of unpredictable duration, such as cloning a large database."""

LOOK = timedelta(seconds=2)


def unchanged(facts: RestoreFacts) -> str:
    """Return the sentence that applies whenever a step before the last one fails: the data is unchanged."""
    return f"Nothing was replaced: DatabaseCluster {facts.target_name} goes on with the data that it had."


def stop(facts: RestoreFacts) -> RestorePlan:
    """Put a hold in the cluster's Lease, then wait until all instances have stopped."""
    if (lost := target_lost(facts, Step.STOP)) is not None:
        return lost
    hold, name = facts.hold, facts.target_name
    overdue = late(facts, STOP_WITHIN)
    if hold is None or not hold.system:
        if overdue:
            message = f"The Lease {name} is gone or cannot be read. {unchanged(facts)}"
            return failed(facts, Step.STOP, "LeaseUnreadable", message)
        verdict = Verdict(
            Readiness.WORKING, "LeaseUnreadable", f"Waits for the Lease {name}, which cannot be read now."
        )
        return at_work(facts, Step.STOP, verdict, again=LOOK)
    if hold.restore not in (None, facts.uid) and not hold.lost:
        message = f"Another Restore holds {name} up. {unchanged(facts)}"
        if hold.lifted:
            message = f"{name} starts on what another Restore brought: make a new Restore when it serves."
        return failed(facts, Step.STOP, "AnotherRestore", message)
    if hold.restore != facts.uid:
        if not hold.volume:
            message = f"The volume of {hold.instance}, to be restored onto, is gone or going. {unchanged(facts)}"
            return failed(facts, Step.STOP, "NoVolume", message)
        if facts.room is not None and facts.room < facts.size:  # it has shrunk since the check, or was unknown then
            return failed(facts, Step.STOP, "NoRoom", _too_full(facts, hold, facts.room, facts.size))
        if facts.unaware:
            message = (
                f"The agents of {', '.join(facts.unaware)} do not answer, or are of a version that knows no Restore in "
                "place, and somebody who does not stop when told may go on writing."
            )
            if overdue:
                message = f"{message} Bring their Pods to the present image. {unchanged(facts)}"
                return failed(facts, Step.STOP, "AgentsNotReady", message)
            return at_work(facts, Step.STOP, Verdict(Readiness.WORKING, "AgentsNotReady", message), again=LOOK)
        verdict = Verdict(Readiness.WORKING, "Stopping", f"DatabaseCluster {name} is being stopped.")
        return at_work(facts, Step.STOP, verdict, suspend=hold.instance, again=LOOK)
    if not facts.pods:
        return done(facts, Step.STOP)
    since = facts.stopping_since
    if (since is not None and facts.now - since > STOP_WITHIN) or late(facts, LONGEST):
        message = (
            f"{', '.join(facts.pods)} did not end within {STOP_WITHIN // timedelta(minutes=1)} minutes, so somebody "
            f"may still write there. {unchanged(facts)}"
        )
        return failed(facts, Step.STOP, "InstancesDoNotStop", message)
    verdict = Verdict(Readiness.WORKING, "Stopping", f"Waits until {', '.join(facts.pods)} have ended.")
    return at_work(facts, Step.STOP, verdict, again=LOOK)


def no_room(facts: RestoreFacts) -> RestorePlan | None:
    """Fail the Restore if the volume lacks free space, before anything is stopped.

    The size of a restored logical backup is only an estimate. If that is too low, the Job notices that the volume is
    filling up.
    """
    result, hold = facts.work.result, facts.hold
    if not facts.mode.in_place or result is None or hold is None or facts.room is None:
        return None
    if facts.room >= result.least:
        return None
    if facts.mode is Mode.REPLACE:
        return failed(facts, Step.VERIFY, "NoRoom", _too_full(facts, hold, facts.room, result.least))
    message = (
        f"The volume of {hold.instance} has {_mib(facts.room)} MiB free, and the backup needs at least "
        f"{_mib(result.least)} beside the present data: raise spec.storage.size, or drop a database "
        "matriarch_restore_… that an earlier Restore left, and make a new Restore; or restore into a new cluster. "
        "Nothing was changed."
    )
    return failed(facts, Step.VERIFY, "NoRoom", message)


def _too_full(facts: RestoreFacts, hold: HoldFacts, room: int, needed: int) -> str:
    return (
        f"The volume of {hold.instance} has {_mib(room)} MiB free, and the backup needs {_mib(needed)} beside the "
        "present data, which is kept: raise spec.storage.size and make a new Restore, or restore into a new cluster. "
        f"{unchanged(facts)}"
    )


def hindered(facts: RestoreFacts) -> RestorePlan | None:
    """Fail the Restore if the Lease no longer keeps the cluster stopped, or if its Job cannot start."""
    hold = facts.hold
    if hold is not None and hold.system and hold.restore != facts.uid:
        return _hold_lost(facts, hold, Step.RESTORE)
    return never_begins(facts)


def never_begins(facts: RestoreFacts) -> RestorePlan | None:
    """Fail the Restore if its Job has long had no Pod, or one that does not start, since clients are locked out."""
    job = facts.work.job
    if job is None or not job.waiting:
        return None
    # There is also no Pod between an eviction by a drain and the replacement.
    unborn = not job.pending and not facts.work.began and late(facts, STOP_WITHIN)
    if unborn or job.pending > STOP_WITHIN:  # counts only this Pod, not earlier ones that did run
        outcome = unknown(facts) if facts.mode is Mode.IN_PLACE and facts.work.began else unchanged(facts)
        message = (
            f"The Job could not begin within {STOP_WITHIN // timedelta(minutes=1)} minutes ({job.waiting}), and nobody "
            f"is served meanwhile. {outcome}"
        )
        return failed(facts, Step.RESTORE, "PodWaiting", message)
    return None


def _hold_lost(facts: RestoreFacts, hold: HoldFacts, step: Step) -> RestorePlan:
    message = (
        f"The Lease {facts.target_name} does not wait for this Restore any more, and names database system "
        f"{hold.system}. {unchanged(facts)} Make a new Restore."
    )
    return failed(facts, step, "HoldLost", message)


def start(facts: RestoreFacts) -> RestorePlan:
    """Make the restored data authoritative, and wait until the cluster accepts writes."""
    hold, name, target = facts.hold, facts.target_name, facts.target
    counts = hold is not None and ((hold.restore == facts.uid and hold.lifted) or hold.system == facts.system)
    if (lost := target_lost(facts, Step.START)) is not None:
        if not counts:
            return lost
        message = (
            f"DatabaseCluster {name} was deleted after the restored data began to count: where its volumes are kept, "
            "one that is made again under its name goes on with that data."
        )
        return failed(facts, Step.START, "TargetDeleted", message)
    assert target is not None
    verdict = Verdict(Readiness.WORKING, "WaitingForCluster", f"DatabaseCluster {name} starts on what was restored.")
    if hold is not None and hold.restore == facts.uid and not hold.lifted:
        return at_work(facts, Step.START, verdict, lift=True, again=LOOK)
    if hold is not None and hold.system and hold.restore != facts.uid and hold.system != facts.system:
        return _hold_lost(facts, hold, Step.START)
    if target.ready and target.system == facts.system:
        return done(facts, Step.START)
    limit = starts_within(facts)
    if late(facts, limit):
        message = (
            f"The data is restored, but DatabaseCluster {name} did not become ready within "
            f"{limit // timedelta(minutes=1)} minutes; see `kubectl describe dbc {name}`. It goes on trying, "
            "and the data of before is kept on its volume."
        )
        return failed(facts, Step.START, "ClusterNotReady", message)
    return at_work(facts, Step.START, verdict, again=LOOK)


def starts_within(facts: RestoreFacts) -> timedelta:
    """Return how long a cluster may take to serve the restored data.

    Once a primary runs on it, the replicas still have to be cloned, and with durability `required` the cluster waits
    for one of them.
    """
    begun = facts.hold is not None and facts.hold.system == facts.system
    return LONGEST if begun else READY_WITHIN


def _mib(size: int) -> str:
    return f"{size >> 20:,}"
