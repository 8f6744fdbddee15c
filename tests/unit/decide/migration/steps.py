"""Facts for deciding a single step of a Migration."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

from matriarch.decide.jobs import JobFacts, JobState
from matriarch.decide.migration.facts import MigrationFacts, Run
from matriarch.decide.migration.plan import plan_migration
from matriarch.decide.restore.facts import Workload

START = datetime(2026, 3, 1, tzinfo=UTC)
LATER = START + timedelta(hours=1)
STOPPED = Workload(kind="Deployment", name="shop", replicas=0, there=0, stopped_by="u")
SCALED_UP = (replace(STOPPED, replicas=1),)
RUN = Run(number=1, revision="a", started_at=START, step_started_at=START, selector={"app": "shop"}, may_restore=True)
FACTS = MigrationFacts(
    now=START, uid="u", revision="a", rehearse=False, restores=True, selector=RUN.selector, workloads=(STOPPED,)
)
ACTIVE, SUCCEEDED, FAILED = (
    JobFacts(name="j", state=state) for state in (JobState.ACTIVE, JobState.SUCCEEDED, JobState.FAILED)
)


def decide(step, run=RUN, **facts):
    return plan_migration(replace(FACTS, run=replace(run, step=step), **facts))
