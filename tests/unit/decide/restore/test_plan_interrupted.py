"""A Restore that is interrupted at any point finishes, and replaces the data at most once."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.decide.backup.outcome import BackupOutcome
from matriarch.decide.jobs import JobFacts, JobState, Phase, Result
from matriarch.decide.restore.application import refuses_clients
from matriarch.decide.restore.facts import (
    STEPS,
    HoldFacts,
    Mode,
    RestoreFacts,
    RestoreStep,
    StepJob,
    StepState,
    TargetFacts,
    Workload,
)
from matriarch.decide.restore.plan import plan_restore
from tests.unit.support.restore_world import (
    CLOSED,
    COUNTS,
    HELD,
    LEADS,
    MADE,
    NEWER,
    NOW,
    OK,
    OPEN,
    SHOP,
    SUSPENDED,
    TARGET,
    WRONG_KEY,
    facts,
)


@dataclass
class World:
    mode: Mode
    phase: Phase | None = None
    steps: dict[RestoreStep, StepState] = field(default_factory=dict)
    target: TargetFacts | None = None
    target_uid: str | None = None
    safety: BackupOutcome | None = None
    made: int = 0
    noted: bool = False
    job_step: RestoreStep | None = None
    job: JobState | None = None
    suspended: bool = False
    result: Result | None = None
    loads: int = 0
    """How often the data of the target was replaced."""
    safety_at_load: bool = True
    verified_at_load: bool = True
    hold: HoldFacts | None = None
    filled_at_lift: bool = True
    loads_after_lift: int = 0
    loads_beside_pods: int = 0
    system: str | None = None
    pods: tuple[str, ...] = ("orders-1", "orders-2")
    shop: Workload = SHOP
    closed: bool = False
    """Instances refuse clients."""
    wrote_unsaved: bool = False
    """A client could write to the replaced data during or after the safety backup."""

    def current(self) -> RestoreStep | None:
        return next((s for s in STEPS[self.mode] if self.steps.get(s) is not StepState.DONE), None)

    def facts(self) -> RestoreFacts:
        is_current_step = self.job_step is self.current()
        job = JobFacts(name="job", state=self.job) if self.job and is_current_step else None
        return facts(
            self.mode,
            phase=self.phase,
            steps=dict(self.steps),
            step_started=NOW,
            target=self.target,
            target_uid=self.target_uid,
            safety=self.safety,
            base=BackupOutcome(phase=Phase.COMPLETE),
            hold=self.hold,
            system=self.system,
            pods=self.pods,
            workloads=(self.shop,) if self.mode.in_place else (),
            client_access={"orders-2": CLOSED if self.closed else OPEN},
            work=StepJob(
                made=self.made,
                noted=self.noted,
                job=job,
                suspended=self.suspended,
                result=self.result if job and is_current_step else None,
            ),
        )

    def controller(self, *, dies_after_status: bool) -> None:
        if self.phase is not None and self.phase.over:
            return
        plan = plan_restore(self.facts())
        moved = plan.step is not self.current()
        self.phase, self.steps, self.target_uid = plan.phase, dict(plan.steps), plan.note_target or self.target_uid
        self.made, self.noted = (0, False) if moved else (plan.jobs_created, plan.job_noted)
        if dies_after_status:
            return
        if plan.make_job and (self.job is None or self.job_step is not plan.make_job):
            self.job = JobState.ACTIVE
            self.job_step = plan.make_job
            self.result = None
            self.suspended = plan.make_job is RestoreStep.RESTORE and self.mode not in REPEATED
        if plan.resume_job:
            self.suspended = False
        if plan.suspend:
            assert self.hold == LEADS
            self.hold = SUSPENDED
        if plan.lift and self.hold is not None:
            self.filled_at_lift &= self.loads > 0 and self.steps.get(RestoreStep.RESTORE) is StepState.DONE
            self.hold = replace(self.hold, lifted=True)
        for _ in plan.scale:
            self.shop = replace(self.shop, replicas=0, stopped_by="r1")
        if plan.start or plan.finished:
            self.start_application()
        if plan.create_cluster and self.target is None:
            self.target = replace(MADE, ready=False)
        if plan.create_safety and self.safety is None:
            self.safety = BackupOutcome(phase=Phase.RUNNING)
            self.wrote_unsaved |= not self.closed or self.shop.there > 0

    def start_application(self) -> None:
        if self.shop.stopped_by:
            self.shop = SHOP

    def apply_event(self, event: str) -> None:
        if event == "agents hear":
            over = self.phase is not None and self.phase.over
            self.closed = self.mode.in_place and not over and refuses_clients(self.steps)
            if over:  # the controller also reconciles finished Restores
                self.start_application()
        if event == "application ends":
            self.shop = replace(self.shop, there=self.shop.replicas)
        if event == "job ends" and self.job is JobState.ACTIVE and not self.suspended:
            if self.job_step is RestoreStep.RESTORE:
                self.loads += 1
                self.loads_after_lift += self.hold is not None and self.hold.lifted
                self.loads_beside_pods += self.mode is Mode.REPLACE and (self.hold != SUSPENDED or bool(self.pods))
                self.system = "8"
                self.verified_at_load &= self.steps.get(RestoreStep.VERIFY) is StepState.DONE
                if self.mode.in_place:
                    self.wrote_unsaved |= not self.closed or self.shop.there > 0
                    self.safety_at_load &= self.safety == BackupOutcome(phase=Phase.COMPLETE)
            self.job = JobState.SUCCEEDED
            self.result = OK
        elif event == "job fails" and self.job is JobState.ACTIVE and not self.suspended:
            self.job = JobState.FAILED
            self.result = WRONG_KEY
        elif event == "job deleted":
            self.job = None
            self.result = None
        elif event == "cluster ready" and self.mode is Mode.REPLACE:
            if self.hold == SUSPENDED:
                self.pods = self.pods[1:]
            elif self.hold == COUNTS:
                assert self.target is not None
                self.hold, self.target = NEWER, replace(self.target, ready=True, system="8")
        elif event == "cluster ready" and self.target is not None and self.mode is Mode.RECOVER:
            if self.hold is None:
                self.hold = HELD
            elif self.hold.lifted:
                self.target = replace(self.target, ready=True, system="8")
        elif event == "cluster ready" and self.target is not None:
            self.target = replace(self.target, ready=True)
        elif event == "safety done" and self.safety is not None and self.safety.phase is Phase.RUNNING:
            self.safety = BackupOutcome(phase=Phase.COMPLETE)
        elif event == "safety fails" and self.safety is not None and self.safety.phase is Phase.RUNNING:
            self.safety = BackupOutcome(phase=Phase.FAILED, reason="StoreFull", message="Full.")


REPEATED = (Mode.RECOVER, Mode.REPLACE)
BAD = ["job fails", "job deleted", "safety fails"]
GOOD = ["nothing", "job ends", "cluster ready", "safety done", "application ends", "agents hear"]
RECONCILES = st.lists(st.booleans(), max_size=3)
"""One entry per reconcile after an event: whether the controller crashes before it acts."""


@settings(max_examples=500)
@given(
    st.sampled_from([mode for mode in Mode if not mode.is_live]),
    st.integers(0, 14),
    st.lists(st.tuples(st.sampled_from(GOOD + BAD), RECONCILES), max_size=8),
)
def test_interrupted_restore_finishes_and_replaces_data_at_most_once(
    mode: Mode, smooth_rounds: int, events: list[tuple[str, list[bool]]]
) -> None:
    """Run without faults to reach a random step, inject random events, then run without faults to the end."""
    world = World(mode, target=TARGET if mode.in_place else None, hold=LEADS if mode.in_place else None)
    for _ in range(smooth_rounds):
        world.controller(dies_after_status=False)
        for event in GOOD:
            world.apply_event(event)
    for event, reconciles in events:
        world.apply_event(event)
        for dies in reconciles:
            world.controller(dies_after_status=dies)
        assert world.loads <= 1 or mode in REPEATED, "the data was replaced twice"
    for _ in range(40):
        world.controller(dies_after_status=False)
        for event in GOOD:
            world.apply_event(event)
        assert world.loads <= 1 or mode in REPEATED, "the data was replaced twice"
    assert world.loads_after_lift == 0, "data was written under a running server"
    assert world.loads_beside_pods == 0, "the volume was written to while an instance could run"
    assert world.filled_at_lift, "the cluster started without restored data"
    assert world.phase is not None
    assert world.phase.over, "it never ended"
    assert world.verified_at_load, "loaded before the backup was checked"
    assert world.safety_at_load, "replaced without a safety backup"
    assert not world.wrote_unsaved, "client writes are missing from the safety backup"
    assert not world.closed, "clients are refused for ever"
    assert world.shop == SHOP, "the application is not started again"
    if world.phase is Phase.COMPLETE:
        assert world.loads == 1 or (mode in REPEATED and world.loads)
    if not {event for event, _ in events} & set(BAD):
        assert world.phase is Phase.COMPLETE, "the restore failed without any fault"
