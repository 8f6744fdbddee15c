"""The table of Job kinds, and the payloads and results that are exchanged with release 0.3.0."""

from __future__ import annotations

import os
import pkgutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import get_args, get_type_hints

import pytest

from matriarch.common.reasons import Reason
from matriarch.controller.backup.context import gather
from matriarch.controller.jobs.template import job_template
from matriarch.jobs import kinds
from matriarch.jobs.kinds import KINDS, JobKind
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import BackupTask, Exit, JobSpec, Task, VerifyTask
from matriarch.resources.jobs.job import job
from tests.specs.refused_customization import required_nodes
from tests.unit.support.backups_namespace import Namespace, cluster
from tests.unit.support.sample_jobs import SPEC


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.handler)
def test_the_handler_and_the_spec_take_the_payload_of_the_kind(kind: JobKind) -> None:
    assert list(get_type_hints(pkgutil.resolve_name(kind.handler)).values()) == [Job, kind.payload, Result]
    assert get_type_hints(JobSpec)[kind.task] == kind.payload | None


def test_every_task_has_a_kind() -> None:
    assert {kind.task for kind in KINDS} == set(get_args(Task))


def test_an_unreadable_payload_is_refused(tmp_path: Path) -> None:
    log = tmp_path / "log"
    env = {**os.environ, "PYTHONPATH": "operator", "MATRIARCH_JOB": "{}", "MATRIARCH_TERMINATION_LOG": str(log)}
    done = subprocess.run(
        [sys.executable, "-m", "matriarch.backup.job"], env=env, capture_output=True, check=False, timeout=60
    )
    result = Result.from_json(log.read_text())
    assert (done.returncode, result.reason, result.task) == (Exit.REFUSED, Reason.BAD_SPEC, "list")


def test_the_controller_loads_no_handler() -> None:
    program = "import sys, matriarch.controller.leader, matriarch.controller.schedule.reconcile; print(*sys.modules)"
    env = {**os.environ, "PYTHONPATH": "operator"}
    loaded = set(subprocess.check_output([sys.executable, "-c", program], env=env, text=True, timeout=60).split())
    assert "matriarch.jobs.kinds" in loaded
    assert not loaded & {"matriarch.jobs.runner", *(kind.handler.partition(":")[0] for kind in KINDS)}


def greet(_: Job, task: VerifyTask) -> Result:
    return Result(ok=True, task="verify", reason=Reason.COMPLETED, message=task.backup)


async def test_a_kind_without_a_store_is_a_table_entry_and_a_handler(monkeypatch: pytest.MonkeyPatch) -> None:
    kind = JobKind(task="verify", payload=VerifyTask, handler=f"{__name__}:greet", label="x", store=None)
    monkeypatch.setattr(kinds, "KINDS", (kind,))
    env = Namespace(cluster()).env()
    snapshot = await gather("prod", "orders", env)
    template = job_template(env, snapshot, None, VerifyTask(backup="hello"), name="greeting", owner=cluster())
    assert [volume["name"] for volume in job(template)["spec"]["template"]["spec"]["volumes"]] == ["tmp"]
    assert (await Job(JobSpec.from_json(template.task)).run()).message == "hello"


async def test_a_job_has_the_clusters_node_affinity_beside_its_own_rules(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kinds, "KINDS", tuple(replace(kind, store=None) for kind in kinds.KINDS))
    orders = cluster()
    affinity = required_nodes("pool", "In", ["db"])
    orders["spec"]["scheduling"] = {"nodeAffinity": affinity}
    env = Namespace(orders).env()
    template = job_template(
        env, await gather("prod", "orders", env), None, VerifyTask(backup="b"), name="j", owner=orders
    )
    rules = job(replace(template, member="orders-1"))["spec"]["template"]["spec"]["affinity"]
    assert rules["nodeAffinity"] == affinity
    assert rules["podAffinity"]


async def test_a_kind_that_needs_a_store_refuses_a_payload_without_one() -> None:
    result = await Job(replace(SPEC, store=None, keys=(), backup=BackupTask())).run()
    assert (result.reason, result.retryable) == (Reason.BAD_SPEC, False)
