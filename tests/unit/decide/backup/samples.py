"""Facts for the backup planner."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

from matriarch.decide.backup.plan import BackupFacts, ClusterFacts
from matriarch.decide.jobs import JobDependency, JobFacts, JobState, Phase
from matriarch.decide.verdict import Readiness, Verdict

NOW = datetime(2026, 3, 1, 2, tzinfo=UTC)
MINUTE = timedelta(minutes=1)
HOUR = timedelta(hours=1)
DAY = timedelta(days=1)
FILE = "backup-2026-03-01T02:00:00.000Z-abc123.sql.gz.enc"
CLUSTER = ClusterFacts(uid="c1", deleting=False, ready_instances=3, refusal=None)
SECRET = JobDependency(
    kind="Secret",
    name="s3",
    holds="the credentials of store offsite",
    keys=("ACCESS_KEY_ID", "SECRET_ACCESS_KEY"),
    found=frozenset({"ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "other"}),
)


def facts(**given: Any) -> BackupFacts:
    base: dict[str, Any] = {
        "name": "by-hand",
        "cluster_name": "orders",
        "created": NOW,
        "now": NOW,
        "lacks_since": None,
        "phase": None,
        "backup_id": None,
        "jobs_created": 0,
        "job_seen": False,
        "cluster": CLUSTER,
        "needs": (SECRET,),
        "holder": None,
        "job": None,
        "result": None,
    }
    return BackupFacts(**{**base, **given})


def running_facts(**given: Any) -> BackupFacts:
    return facts(**{"phase": Phase.RUNNING, "backup_id": FILE, "jobs_created": 1, "job_seen": True, **given})


def job_facts(state: JobState = JobState.ACTIVE, **given: Any) -> JobFacts:
    return JobFacts(name="orders-backup-1", state=state, **given)


NO_MEMBER = Verdict(Readiness.WORKING, "NoMember", "None is ready to be read.")
