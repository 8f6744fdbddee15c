"""Decide when to switch over, and track the switchover in the status.

Each value of `spec.primary` is carried out once. There is no automatic failback after a failover, because two healthy
instances could otherwise keep trading places. The switchover annotation is also one-shot: it either succeeds or is
refused with a reason. Writing a different value (`orders-2@2`, with any text after the `@`) repeats the request.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from matriarch.decide.cluster.actions import Action, BeginSwitchover, RecordEvent
from matriarch.decide.cluster.facts import ClusterSnapshot, SavedState, Switchover
from matriarch.decide.ha.election import DEFAULT_PRIORITY, REPLAYED_ALIKE
from matriarch.decide.ha.failover_cause import describe_cause
from matriarch.decide.verdict import Verdict

TIMEOUT = timedelta(seconds=60)
"""The timeout in case the primary dies during a switchover, which otherwise takes under a second or aborts itself."""

RUNNING_TIMEOUT = timedelta(minutes=30)
"""The timeout while the primary reports that the switchover is running.

The checkpoint, replay lag and poolers have their own limits in `agent/primary/demotion.py`.
"""

RECLAIMED_AFTER = timedelta(seconds=3)
"""A primary that handed over, but serves this long after the start, has reclaimed the Lease from a silent target."""

RETRY_DELAY = timedelta(seconds=30)
"""The delay between two attempts, so that a request that always fails does not keep interrupting clients."""

BY_SPEC = "spec.primary"
"""The cause of a switchover that the spec requested. It is stored in the status and compared: do not reword it."""


def update_saved_state(facts: ClusterSnapshot, now: datetime) -> SavedState:
    """Return the saved state, updated with the current observations."""
    memory = facts.memory
    lease = facts.lease
    if lease is not None:
        memory = replace(memory, system_identifier=lease.system_identifier or memory.system_identifier)
    running = memory.switchover
    if running is not None and running.state == "running":
        updated = _progress(facts, running, now)
        memory = replace(memory, switchover=updated)
        if updated.state == "done" and updated.why == BY_SPEC:
            # Do this even if spec.primary has changed since, for example back to the old primary. That is then a new
            # request.
            memory = replace(memory, primary_handled=updated.to)
    if facts.holder is not None and facts.holder != memory.holder:
        requested = running is not None and running.state == "running" and running.to == facts.holder
        if memory.holder is not None and not requested:
            cause = describe_cause(_failover_cause(facts, memory.holder), memory.holder)
            memory = replace(memory, failed_over=now, failover_cause=cause)
        memory = replace(memory, holder=facts.holder)
    memory = _with_refined_cause(facts, memory)
    desired = facts.desired.primary
    if desired != memory.primary_handled and (desired is None or desired == facts.holder):
        memory = replace(memory, primary_handled=desired)
    if facts.desired.request is None and memory.request_handled is not None:
        memory = replace(memory, request_handled=None)
    return memory


def _failover_cause(facts: ClusterSnapshot, old_primary: str) -> str:
    """Return the cause of a failover that has just happened. A Pod that is deleted later did not cause it."""
    recorded = facts.lease.cause if facts.lease is not None and not facts.follows else ""
    old = facts.get(old_primary)
    if old is None or recorded not in ("fenced", "gone", "switchover"):
        return recorded
    pod = old.pod
    if pod is None or pod.terminating or not (pod.ip or pod.running):  # the last is a replacement that has not started
        return "deleted"
    down_since = facts.memory.down_since
    is_replacement = pod.created is not None and down_since is not None and pod.created >= down_since
    has_crashed = old.agent is not None and bool(old.agent.crash)
    return "deleted" if is_replacement and not has_crashed else recorded


def _with_refined_cause(facts: ClusterSnapshot, memory: SavedState) -> SavedState:
    """Add what the old primary's agent or kubelet reports, which can be after the failover."""
    for instance in facts.instances:
        crash = describe_cause(instance.agent.crash, instance.name) if instance.agent is not None else ""
        if crash and memory.failover_cause == describe_cause("fenced", instance.name):
            return replace(memory, failover_cause=crash)
        if instance.pod is None or instance.pod.oom_killed_at is None or memory.failed_over is None:
            continue
        was_killed = memory.failover_cause in (
            describe_cause("gone", instance.name),
            describe_cause("fenced", instance.name),
        )
        if was_killed and abs(memory.failed_over - instance.pod.oom_killed_at) < timedelta(minutes=1):
            return replace(memory, failover_cause=describe_cause("memory", instance.name))
    return memory


def _progress(facts: ClusterSnapshot, running: Switchover, now: datetime) -> Switchover:
    target = facts.get(running.to)
    # It held the Lease all along.
    waits = target is not None and target.agent is not None and bool(target.agent.outdated)
    if facts.holder == running.to and facts.returned is None and not waits:
        return replace(running, state="done", finished=now, message=f"{running.to} is primary.")
    holder = facts.primary
    report = holder.agent.switchover if holder is not None and holder.agent is not None else None
    limit = TIMEOUT
    if report is not None:
        reported_target, state, detail = report
        is_this_switchover = reported_target == running.to
        has_ended = is_this_switchover and state != "running" and facts.serving
        if has_ended and (state == "aborted" or now - running.started >= RECLAIMED_AFTER):
            message = detail or f"{running.to} did not take over in time; {facts.holder} resumed as primary."
            return replace(running, state="aborted", finished=now, message=message)
        if is_this_switchover and state == "running":
            limit = RUNNING_TIMEOUT
    if now - running.started >= limit:
        message = f"The primary did not change within {limit.seconds} s; the Lease still names {facts.holder}."
        return replace(running, state="aborted", finished=now, message=message)
    return running


def change_events(before: SavedState, after: SavedState) -> list[Action]:
    """Return the Events for what has changed since the last reconcile."""
    events: list[Action] = []
    if after.failed_over != before.failed_over:
        message = f"Failed over from {before.holder} to {after.holder}. {after.failover_cause}"
        events.append(RecordEvent("FailedOver", message.strip(), warning=True))
    old = before.switchover
    new = after.switchover
    if old is not None and new is not None and old.state == "running" and new.state != "running":
        reason = "SwitchedOver" if new.state == "done" else "SwitchoverAborted"
        events.append(RecordEvent(reason, new.message, warning=new.state != "done"))
    return events


def record_start(memory: SavedState, action: BeginSwitchover, now: datetime) -> SavedState:
    """Record the switchover as running. `execute` corrects this if the primary refuses."""
    return replace(memory, switchover=Switchover(action.to, "running", now, action.why))


def is_backing_off(memory: SavedState, now: datetime) -> bool:
    """Return whether the last attempt failed less than RETRY_DELAY ago."""
    last = memory.switchover
    return last is not None and last.state == "aborted" and now - (last.finished or last.started) < RETRY_DELAY


def note_retry_delay(memory: SavedState, note: Verdict, now: datetime) -> Verdict:
    """Return `note`, extended with the reason for the delay if the last attempt failed recently."""
    last = memory.switchover
    if last is None or not is_backing_off(memory, now):
        return note
    failed = f"The last attempt failed ({last.message.rstrip('.')}); retrying after {RETRY_DELAY.seconds} s."
    return Verdict(note.readiness, note.reason, f"{note.message} {failed}")


def best_target(facts: ClusterSnapshot, *, among: frozenset[str]) -> str | None:
    """Return the best switchover target among the streaming voters, or None.

    Voters that have replayed nearly all their WAL come first, then the highest priority, the least lag and the lowest
    name. If all are behind with replay, the primary itself refuses the switchover and reports why.
    """
    holder = facts.primary
    lag = {s.instance: s.lag_bytes or 0 for s in (holder.agent.streams if holder and holder.agent else ())}
    candidates = [
        i
        for i in facts.streaming_voters & among
        if (instance := facts.get(i)) and instance.agent and instance.agent.ready
    ]
    order = {name: n for n, name in enumerate(sorted(candidates))}
    late = {i.name for i in facts.instances if i.agent is not None and i.agent.to_replay > REPLAYED_ALIKE}
    return min(
        candidates,
        key=lambda i: (i in late, -facts.desired.priorities.get(i, DEFAULT_PRIORITY), lag.get(i, 0), order[i]),
        default=None,
    )


def handle_request(
    facts: ClusterSnapshot, memory: SavedState, now: datetime
) -> tuple[list[Action], SavedState, Verdict | None]:
    """Handle a switchover that the user requested. The annotation takes precedence over spec.primary."""
    if facts.desired.request is not None and facts.desired.request != memory.request_handled:
        return _by_annotation(facts, memory, facts.desired.request, now)
    desired = facts.desired.primary
    if desired is None or desired == memory.primary_handled or desired == facts.holder:
        return [], memory, None
    problem = _obstacle(facts, desired)
    if problem is not None:
        return [], memory, Verdict.working("SwitchoverPending", f"spec.primary is {desired}: {problem}")
    note = Verdict.working("SwitchingOver", f"Switching over to {desired}, as spec.primary requests.")
    if is_backing_off(memory, now):
        return [], memory, note_retry_delay(memory, note, now)
    assert facts.holder is not None
    action = BeginSwitchover(facts.holder, desired, BY_SPEC)
    return [action], record_start(memory, action, now), note


def _by_annotation(
    facts: ClusterSnapshot, memory: SavedState, request: str, now: datetime
) -> tuple[list[Action], SavedState, Verdict | None]:
    target = request.partition("@")[0].strip()
    memory = replace(memory, request_handled=request)
    if target == facts.holder:
        done = Switchover(target, "done", now, "annotation", f"{target} is already the primary.", now)
        return [], replace(memory, switchover=done), None
    problem = _obstacle(facts, target)
    if problem is not None:
        refused = Switchover(target, "aborted", now, "annotation", problem, now)
        event: Sequence[Action] = [RecordEvent("SwitchoverRefused", f"Switchover to {target}: {problem}", warning=True)]
        return list(event), replace(memory, switchover=refused), None
    assert facts.holder is not None
    action = BeginSwitchover(facts.holder, target, "annotation")
    note = Verdict.working("SwitchingOver", f"Switching over to {target}, as the annotation requests.")
    return [action], record_start(memory, action, now), note


def _obstacle(facts: ClusterSnapshot, target: str) -> str | None:
    """Return why `target` cannot take over now and what to do, worded to complete a sentence. Return None if it can."""
    if target not in facts.desired.instances:
        return f"{target} is not one of {', '.join(facts.desired.instances)}; name one of them."
    if not facts.serving:
        return "there is no primary that could hand over; wait until the cluster is available."
    if target not in facts.streaming_voters:
        return f"{target} is not a streaming voter; wait until it is ready."
    return None
