"""What a Restore in place looks at besides its Jobs: the cluster's Lease, its doors, and the application."""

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
    """Fields of RestoreFacts of the same names; what a step does not need is not looked at."""

    hold: HoldFacts | None = None
    pods: physical.Pods = field(default_factory=physical.Pods)
    unaware: tuple[str, ...] = ()
    selects: str | None = None
    workloads: tuple[Workload, ...] = ()
    refused: str | None = None


async def look(env: Env, restore: Restore, around: BackupContext, mode: Mode, step: Step | None) -> InPlaceState:
    """Of a Restore into a new cluster only the Lease."""
    namespace, in_place = around.namespace, restore.spec.in_place
    if mode is Mode.RECOVER:
        return InPlaceState(hold=await physical.look_hold(env, namespace, around.name))
    if in_place is None:
        return InPlaceState()
    hold = await physical.look_hold(env, namespace, around.name)
    pods = physical.Pods()
    unaware: tuple[str, ...] = ()
    if hold is not None and step in (Step.CHECK, Step.VERIFY, Step.CLOSE, Step.OPEN, Step.STOP):
        ask = step is not Step.STOP or hold.restore != restore.metadata.uid
        pods = await physical.look_pods(env, around, hold.instance, ask=ask)
        # Who does not answer is waited for before instances are stopped, and not where he may be ill.
        unaware = (*pods.old, *pods.silent) if step is Step.STOP and not in_place.skip_safety_backup else pods.old
    chosen = application.selector(restore)
    if chosen is None or step not in (Step.CHECK, Step.STOP_APPLICATION, Step.START_APPLICATION):
        return InPlaceState(hold=hold, pods=pods, unaware=unaware)
    selects = ",".join(f"{k}={v}" for k, v in sorted(chosen.items()))
    try:
        workloads = await application.look(env, namespace, chosen, ends=step is Step.STOP_APPLICATION)
    except Forbidden as e:  # rights of an older version of the operator
        return InPlaceState(hold=hold, pods=pods, unaware=unaware, refused=str(e))
    return InPlaceState(hold=hold, pods=pods, unaware=unaware, selects=selects, workloads=workloads)


def steps_of(restore: Restore, mode: Mode) -> Mapping[Step, StepState]:
    """As the status has them. One that began under an earlier version lists the steps of that version, and goes on by
    those: what was added since counts as done."""
    known = {Step(s.name): StepState(s.state) for s in restore.status.steps}
    if known.get(Step.CHECK) is StepState.DONE:
        return {**{s: StepState.DONE for s in STEPS[mode] if s not in known}, **known}
    return known
