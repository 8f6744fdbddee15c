"""Gather the extra facts for an in-place Restore: the Lease, client access and the application's workloads."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from matriarch.api.restore import Restore
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.env import Env
from matriarch.controller.restore import application, physical
from matriarch.decide.restore.facts import STEPS, HoldFacts, Mode, Step, StepState, Workload
from matriarch.kube.errors import Forbidden


@dataclass(frozen=True, slots=True, kw_only=True)
class InPlaceState:
    """The values for the RestoreFacts fields of the same names. Only those that the current step needs are read."""

    hold: HoldFacts | None = None
    pods: physical.Pods = field(default_factory=physical.Pods)
    unaware: tuple[str, ...] = ()
    selects: str | None = None
    workloads: tuple[Workload, ...] = ()
    refused: str | None = None


async def read_in_place_state(
    env: Env, restore: Restore, context: BackupContext, mode: Mode, step: Step | None
) -> InPlaceState:
    """Read the state that the current step needs. A physical Restore into a new cluster needs only the Lease."""
    namespace, in_place = context.namespace, restore.spec.in_place
    if mode is Mode.RECOVER:
        return InPlaceState(hold=await physical.read_hold(env, namespace, context.name))
    if in_place is None:
        return InPlaceState()
    hold = await physical.read_hold(env, namespace, context.name)
    pods = physical.Pods()
    unaware: tuple[str, ...] = ()
    if hold is not None and step in (Step.CHECK, Step.VERIFY, Step.CLOSE, Step.OPEN, Step.STOP):
        ask = step is not Step.STOP or hold.restore != restore.metadata.uid
        pods = await physical.read_pods(env, context, hold.instance, ask=ask)
        # Wait for unresponsive agents only before the instances are stopped, and not with `skipSafetyBackup`, where the
        # cluster may be broken.
        unaware = (*pods.old, *pods.silent) if step is Step.STOP and not in_place.skip_safety_backup else pods.old
    chosen = application.selector(restore)
    if chosen is None or step not in (Step.CHECK, Step.STOP_APPLICATION, Step.START_APPLICATION):
        return InPlaceState(hold=hold, pods=pods, unaware=unaware)
    selects = ",".join(f"{k}={v}" for k, v in sorted(chosen.items()))
    try:
        workloads = await application.read_workloads(env, namespace, chosen, ends=step is Step.STOP_APPLICATION)
    except Forbidden as e:  # the operator still has the RBAC permissions of an older version
        return InPlaceState(hold=hold, pods=pods, unaware=unaware, refused=str(e))
    return InPlaceState(hold=hold, pods=pods, unaware=unaware, selects=selects, workloads=workloads)


def steps_of(restore: Restore, mode: Mode) -> Mapping[Step, StepState]:
    """Return the state of each step from the Restore's status.

    A Restore that began under an earlier operator version continues with that version's steps. Steps that were added
    since count as done.
    """
    known = {Step(s.name): StepState(s.state) for s in restore.status.steps}
    if known.get(Step.CHECK) is StepState.DONE:
        return {**{s: StepState.DONE for s in STEPS[mode] if s not in known}, **known}
    return known
