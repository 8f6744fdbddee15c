"""Stop all writes before data is replaced in place, and let clients back in afterwards.

The order is that of a manual recovery: stop the application, back up the current data, replace it, and start the
application. The safety backup then contains every acknowledged commit. The workloads that the Restore selects are
scaled to zero. After that, the instances refuse all clients until the data is replaced, or the Restore fails or is
deleted. Pure.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta

from matriarch.decide.backup.store_probe import plan_probe
from matriarch.decide.restore.facts import RestoreFacts, RestorePlan, RestoreStep, StepState
from matriarch.decide.restore.steps import done, failed, in_progress, is_overdue
from matriarch.decide.verdict import Verdict

APPLICATION_STOP_TIMEOUT = timedelta(minutes=15)
"""How long the application's Pods may take to terminate. This exceeds any usual grace period."""

STORE_TIMEOUT = timedelta(minutes=10)
"""How long the safety backup's store may refuse writes. The rest of the step's time is for the application's Pods."""

GATE_TIMEOUT = timedelta(minutes=5)
"""How long the instances may take to start refusing clients, or to admit them again."""

CACHE_TIMEOUT = timedelta(minutes=1)
"""How long the application waits for an empty cache. The Restore then completes with a warning."""

POLL_INTERVAL = timedelta(seconds=2)


def refuses_clients(steps: Mapping[RestoreStep, StepState]) -> bool:
    """Return whether a Restore with these step states requires clients to be refused."""
    begun = (StepState.RUNNING, StepState.DONE)
    return steps.get(RestoreStep.CLOSE) in begun and steps.get(RestoreStep.OPEN) not in begun


def stop_application(facts: RestoreFacts) -> RestorePlan:
    """Scale the selected workloads to zero, and wait until their Pods have terminated."""
    step = RestoreStep.STOP_APPLICATION
    if facts.probe is not None and (probe := plan_probe(facts.probe)) is not None:
        if is_overdue(facts, STORE_TIMEOUT):
            return failed(facts, step, "SafetyBackupFailed", f"{probe.verdict.message} Nothing was changed.")
        return replace(in_progress(facts, step, probe.verdict, again=POLL_INTERVAL), probe=probe)
    runs = tuple(w for w in facts.workloads if w.replicas > 0)
    ends = tuple(w for w in facts.workloads if w.stopped_by == facts.uid and w.there)
    if not runs and not ends:
        return done(facts, step)
    who = ", ".join(str(w) for w in (*runs, *ends))
    if is_overdue(facts, APPLICATION_STOP_TIMEOUT):
        minutes = APPLICATION_STOP_TIMEOUT // timedelta(minutes=1)
        message = (
            f"{who} did not stop within {minutes} minutes. Nothing was changed, and the application is started again."
        )
        return failed(facts, step, "ApplicationDoesNotStop", message)
    verdict = Verdict.working("StoppingApplication", f"Waiting for {who} to stop.")
    return in_progress(facts, step, verdict, scale=runs, again=POLL_INTERVAL)


def close(facts: RestoreFacts) -> RestorePlan:
    """Wait until the primary refuses clients, and every other instance that answers has received the instruction.

    A replica that is being cloned, or follows no primary, has no open connection gate to close. Once instructed, it
    does not open one.
    """
    step = RestoreStep.CLOSE
    if facts.skip_safety:  # a cluster that cannot be backed up may not answer, and no backup could miss a write
        return done(facts, step)
    verdict = _open_gates_verdict(facts)
    if verdict is None:
        return done(facts, step)
    if is_overdue(facts, GATE_TIMEOUT):
        minutes = GATE_TIMEOUT // timedelta(minutes=1)
        message = f"{verdict.message} Timed out after {minutes} minutes. Nothing was changed."
        return failed(facts, step, _NEVER.get(verdict.reason, verdict.reason), message)
    return in_progress(facts, step, verdict, again=POLL_INTERVAL)


_NEVER = {"ClosingDoor": "DoorDoesNotClose"}


def _open_gates_verdict(facts: RestoreFacts) -> Verdict | None:
    """Return a verdict that names the instances that still admit clients or might, or None if there are none."""
    holder = facts.hold.instance if facts.hold is not None else ""
    found = facts.client_access.get(holder)
    waits = tuple(i for i, access in sorted(facts.client_access.items()) if access.requested_by != facts.uid)
    if not waits and (found is None or found.closed_by != facts.uid):
        waits = (holder or facts.target_name,)
    if not waits:
        return None
    return Verdict.working("ClosingDoor", f"Waiting for {', '.join(waits)} to refuse clients.")


def await_open_gate(facts: RestoreFacts) -> RestorePlan:
    """Wait until the primary admits clients.

    A timeout also completes the step, because the data is restored and the cluster reports its own state.
    """
    holder = facts.hold.instance if facts.hold is not None else ""
    if _admits_clients(facts, holder) or is_overdue(facts, GATE_TIMEOUT):
        return done(facts, RestoreStep.OPEN)
    verdict = Verdict.working("OpeningDoor", f"Waiting for {holder or facts.target_name} to accept clients.")
    return in_progress(facts, RestoreStep.OPEN, verdict, again=POLL_INTERVAL)


def _admits_clients(facts: RestoreFacts, primary: str) -> bool:
    if facts.mode.creates_cluster:
        if facts.target is None or facts.target.waited_for != facts.uid:
            return True  # such as a member, whose parent decides about clients
        if facts.target.still_waits:
            return False
    if facts.sqlite is not None:
        return True
    access = facts.client_access.get(primary)
    return access is not None and access.lets_in and not access.requested_by


def start_application(facts: RestoreFacts) -> RestorePlan:
    """Scale the workloads that this Restore stopped back to their previous replica counts."""
    if facts.is_emptying_cache and is_overdue(facts, CACHE_TIMEOUT):
        # Finish in this reconcile, which knows the cause for the final message. That also starts the workloads.
        return done(facts, RestoreStep.START_APPLICATION)
    if facts.is_emptying_cache:
        verdict = Verdict.working("StartingApplication", "Waiting for the cache to restart empty.")
        return in_progress(facts, RestoreStep.START_APPLICATION, verdict, again=POLL_INTERVAL)
    stopped = tuple(w for w in facts.workloads if w.stopped_by == facts.uid)
    if not stopped:
        return done(facts, RestoreStep.START_APPLICATION)
    verdict = Verdict.working("StartingApplication", "The application is being started again.")
    return in_progress(facts, RestoreStep.START_APPLICATION, verdict, start=True, again=POLL_INTERVAL)


def nothing_selected(facts: RestoreFacts) -> Verdict | None:
    """Return a verdict if the application selector matches nothing, so that the mistake is found before any change."""
    if facts.selects is None or facts.workloads:
        return None
    message = (
        f"inPlace.applicationSelector ({facts.selects}) matches no Deployment or StatefulSet in this namespace: "
        "correct it in a new Restore, or leave it out."
    )
    return Verdict.working("MissingApplication", message)
