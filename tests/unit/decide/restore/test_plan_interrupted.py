"""A Restore that is interrupted at any point finishes, and replaces the data at most once."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import Enum, auto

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
    RestorePlan,
    RestoreStep,
    StepJob,
    StepState,
    TargetFacts,
    Workload,
)
from matriarch.decide.restore.plan import plan_restore
from tests.unit.support.restore_world import (
    CLOSED,
    CREATED_TARGET,
    DATA_COMMITTED,
    HELD,
    NOW,
    OK,
    OPEN,
    RESTORED_SYSTEM,
    RUNS_OLD_DATA,
    RUNS_RESTORED_DATA,
    SHOP,
    SUSPENDED,
    TARGET,
    WRONG_KEY,
    facts,
)


class Event(Enum):
    """What can happen outside the controller. An event that does not apply to the current state has no effect."""

    NOTHING = auto()
    JOB_SUCCEEDS = auto()
    CLUSTER_ADVANCES = auto()
    SAFETY_BACKUP_COMPLETES = auto()
    APPLICATION_SCALES = auto()
    AGENTS_APPLY_STATUS = auto()
    JOB_FAILS = auto()
    JOB_IS_DELETED = auto()
    SAFETY_BACKUP_FAILS = auto()


FAULT_EVENTS = [Event.JOB_FAILS, Event.JOB_IS_DELETED, Event.SAFETY_BACKUP_FAILS]
NORMAL_EVENTS = [event for event in Event if event not in FAULT_EVENTS]

REPEATABLE_MODES = (Mode.RECOVER, Mode.REPLACE)
"""A physical restore fills a volume on which no server runs, so its Job may safely run again."""
MAX_ROUNDS_BEFORE_FAULTS = 14
"""A round completes at most one step, so a random number of rounds varies the step that the faults hit."""
ROUNDS_TO_FINISH = 40
"""Several rounds for each step of the longest mode."""
RECONCILES = st.lists(st.booleans(), max_size=3)
"""One entry per reconcile after an event: whether the controller crashes before it acts."""


@dataclass
class Observations:
    """What the simulation records for the test's assertions. The planner never sees it."""

    loads: int = 0
    """How often the data of the target was replaced."""
    loads_after_hold_released: int = 0
    loads_while_instances_can_run: int = 0
    safety_backup_before_load: bool = True
    verified_before_load: bool = True
    restored_before_hold_released: bool = True
    unsaved_writes_possible: bool = False
    """A client could write to the replaced data during or after the safety backup."""


@dataclass
class World:
    """One Restore and the objects that it works on.

    `reconcile` acts as the controller, with the real planner. `apply_event` acts as Kubernetes, Jobs and agents.
    """

    mode: Mode
    observed: Observations = field(default_factory=Observations)

    # The Restore's status, which survives a crash of the controller.
    phase: Phase | None = None
    steps: dict[RestoreStep, StepState] = field(default_factory=dict)
    target_uid: str | None = None
    jobs_created: int = 0
    job_noted: bool = False
    restored_system: str | None = None

    # The newest Job.
    job_step: RestoreStep | None = None
    job_state: JobState | None = None
    job_suspended: bool = False
    job_result: Result | None = None

    # The cluster and its application.
    target: TargetFacts | None = None
    hold: HoldFacts | None = None
    pods: tuple[str, ...] = ("orders-1", "orders-2")
    clients_refused: bool = False
    safety_backup: BackupOutcome | None = None
    application: Workload = SHOP

    @property
    def is_finished(self) -> bool:
        return self.phase is not None and self.phase.over

    def is_done(self, step: RestoreStep) -> bool:
        return self.steps.get(step) is StepState.DONE

    def current_step(self) -> RestoreStep | None:
        return next((step for step in STEPS[self.mode] if not self.is_done(step)), None)

    def facts(self) -> RestoreFacts:
        has_job = self.job_state is not None and self.job_step is self.current_step()
        return facts(
            self.mode,
            phase=self.phase,
            steps=dict(self.steps),
            step_started=NOW,
            target=self.target,
            target_uid=self.target_uid,
            safety=self.safety_backup,
            base=BackupOutcome(phase=Phase.COMPLETE),
            hold=self.hold,
            system=self.restored_system,
            pods=self.pods,
            workloads=(self.application,) if self.mode.in_place else (),
            client_access={"orders-2": CLOSED if self.clients_refused else OPEN},
            work=StepJob(
                made=self.jobs_created,
                noted=self.job_noted,
                job=JobFacts(name="job", state=self.job_state) if has_job else None,
                suspended=self.job_suspended,
                result=self.job_result if has_job else None,
            ),
        )

    def run_round_without_faults(self) -> None:
        self.reconcile(crashes_after_status=False)
        for event in NORMAL_EVENTS:
            self.apply_event(event)

    def reconcile(self, *, crashes_after_status: bool) -> None:
        if self.is_finished:
            return
        plan = plan_restore(self.facts())
        self._write_status(plan)
        if not crashes_after_status:
            self._execute(plan)

    def _write_status(self, plan: RestorePlan) -> None:
        if plan.step is self.current_step():
            self.jobs_created = plan.jobs_created
            self.job_noted = plan.job_noted
        else:
            self.jobs_created = 0
            self.job_noted = False
        self.phase = plan.phase
        self.steps = dict(plan.steps)
        self.target_uid = plan.note_target or self.target_uid

    def _execute(self, plan: RestorePlan) -> None:
        if plan.make_job:
            self._ensure_job(plan.make_job)
        if plan.resume_job:
            self.job_suspended = False
        if plan.suspend:
            assert self.hold == RUNS_OLD_DATA
            self.hold = SUSPENDED
        if plan.lift and self.hold is not None:
            if self.observed.loads == 0 or not self.is_done(RestoreStep.RESTORE):
                self.observed.restored_before_hold_released = False
            self.hold = replace(self.hold, lifted=True)
        if plan.scale:
            self.application = replace(self.application, replicas=0, stopped_by="r1")
        if plan.start or plan.finished:
            self._start_application()
        if plan.create_cluster and self.target is None:
            self.target = replace(CREATED_TARGET, ready=False)
        if plan.create_safety and self.safety_backup is None:
            self.safety_backup = BackupOutcome(phase=Phase.RUNNING)
            self._record_client_access()

    def _ensure_job(self, step: RestoreStep) -> None:
        if self.job_state is not None and self.job_step is step:
            return
        self.job_state = JobState.ACTIVE
        self.job_step = step
        self.job_result = None
        # A Job that must not run twice stays suspended until the status records it.
        self.job_suspended = step is RestoreStep.RESTORE and self.mode not in REPEATABLE_MODES

    def _start_application(self) -> None:
        if self.application.stopped_by:
            self.application = SHOP

    def apply_event(self, event: Event) -> None:
        match event:
            case Event.JOB_SUCCEEDS:
                self._end_job(JobState.SUCCEEDED, OK)
            case Event.JOB_FAILS:
                self._end_job(JobState.FAILED, WRONG_KEY)
            case Event.JOB_IS_DELETED:
                self.job_state = None
                self.job_result = None
            case Event.SAFETY_BACKUP_COMPLETES:
                self._end_safety_backup(BackupOutcome(phase=Phase.COMPLETE))
            case Event.SAFETY_BACKUP_FAILS:
                self._end_safety_backup(BackupOutcome(phase=Phase.FAILED, reason="StoreFull", message="Full."))
            case Event.CLUSTER_ADVANCES:
                self._advance_cluster()
            case Event.APPLICATION_SCALES:  # the running Pods reach the desired number
                self.application = replace(self.application, there=self.application.replicas)
            case Event.AGENTS_APPLY_STATUS:
                self._apply_status()

    def _end_job(self, state: JobState, result: Result) -> None:
        if self.job_state is not JobState.ACTIVE or self.job_suspended:
            return
        if state is JobState.SUCCEEDED and self.job_step is RestoreStep.RESTORE:
            self.restored_system = RESTORED_SYSTEM
            self._record_load()
        self.job_state = state
        self.job_result = result

    def _end_safety_backup(self, outcome: BackupOutcome) -> None:
        if self.safety_backup is not None and self.safety_backup.phase is Phase.RUNNING:
            self.safety_backup = outcome

    def _advance_cluster(self) -> None:
        """Take the cluster's next step: stop one Pod, create the Lease, or become ready."""
        if self.target is None:
            return
        restored_target = replace(self.target, ready=True, system=RESTORED_SYSTEM)
        if self.mode is Mode.REPLACE:
            if self.hold == SUSPENDED:
                self.pods = self.pods[1:]
            elif self.hold == DATA_COMMITTED:
                self.hold = RUNS_RESTORED_DATA
                self.target = restored_target
        elif self.mode is Mode.RECOVER:
            if self.hold is None:
                self.hold = HELD
            elif self.hold.lifted:
                self.target = restored_target
        else:
            self.target = replace(self.target, ready=True)

    def _apply_status(self) -> None:
        self.clients_refused = self.mode.in_place and not self.is_finished and refuses_clients(self.steps)
        if self.is_finished:  # the controller also reconciles finished Restores
            self._start_application()

    def _record_load(self) -> None:
        """Record the circumstances under which a Job has just replaced the data."""
        self.observed.loads += 1
        if self.hold is not None and self.hold.lifted:
            self.observed.loads_after_hold_released += 1
        if self.mode is Mode.REPLACE and (self.hold != SUSPENDED or self.pods):
            self.observed.loads_while_instances_can_run += 1
        if not self.is_done(RestoreStep.VERIFY):
            self.observed.verified_before_load = False
        if self.mode.in_place:
            self._record_client_access()
            if self.safety_backup != BackupOutcome(phase=Phase.COMPLETE):
                self.observed.safety_backup_before_load = False

    def _record_client_access(self) -> None:
        running_pods = self.application.there
        if not self.clients_refused or running_pods > 0:
            self.observed.unsaved_writes_possible = True


@settings(max_examples=500)
@given(
    st.sampled_from([mode for mode in Mode if not mode.is_live]),
    st.integers(0, MAX_ROUNDS_BEFORE_FAULTS),
    st.lists(st.tuples(st.sampled_from(Event), RECONCILES), max_size=8),
)
def test_interrupted_restore_finishes_and_replaces_data_at_most_once(
    mode: Mode, rounds_before_faults: int, events: list[tuple[Event, list[bool]]]
) -> None:
    """Run without faults to reach a random step, inject random events, then run without faults to the end."""
    world = World(mode, target=TARGET, hold=RUNS_OLD_DATA) if mode.in_place else World(mode)
    observed = world.observed
    for _ in range(rounds_before_faults):
        world.run_round_without_faults()
    for event, reconciles in events:
        world.apply_event(event)
        for crashes in reconciles:
            world.reconcile(crashes_after_status=crashes)
        assert observed.loads <= 1 or mode in REPEATABLE_MODES, "the data was replaced twice"
    for _ in range(ROUNDS_TO_FINISH):
        world.run_round_without_faults()
        assert observed.loads <= 1 or mode in REPEATABLE_MODES, "the data was replaced twice"

    # The data was never at risk.
    assert observed.loads_after_hold_released == 0, "data was written under a running server"
    assert observed.loads_while_instances_can_run == 0, "the volume was written to while an instance could run"
    assert observed.restored_before_hold_released, "the cluster started without restored data"
    assert observed.verified_before_load, "loaded before the backup was checked"
    assert observed.safety_backup_before_load, "replaced without a safety backup"
    assert not observed.unsaved_writes_possible, "client writes are missing from the safety backup"

    # The Restore has ended, and the application is served again.
    assert world.is_finished, "it never ended"
    assert not world.clients_refused, "clients are refused for ever"
    assert world.application == SHOP, "the application is not started again"
    if world.phase is Phase.COMPLETE:
        assert observed.loads >= 1, "it completed without loading the data"
    if not any(event in FAULT_EVENTS for event, _ in events):
        assert world.phase is Phase.COMPLETE, "the restore failed without any fault"
