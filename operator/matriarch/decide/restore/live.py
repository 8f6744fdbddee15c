"""The steps of the Restores that work inside a running cluster: restoring tables, and undoing a transaction.

Each changes data in one SQL transaction. Clients, backups and other such Restores therefore continue, and only a
Restore that replaces the cluster's data is in the way. That one has priority.
"""

from __future__ import annotations

from collections.abc import Mapping

from matriarch.decide.restore.facts import RestoreFacts, RestorePlan, RestoreStep
from matriarch.decide.restore.steps import failed, plan_job_step, target_lost
from matriarch.decide.verdict import Verdict


def is_live(spec: Mapping[str, object]) -> bool:
    return "tables" in spec or "undo" in spec


def check_target(facts: RestoreFacts) -> Verdict | None:
    if facts.target is None or facts.target.deleting:
        return Verdict.stalled("MissingCluster", f"There is no DatabaseCluster {facts.target_name} to work in.")
    return None


def plan_job(facts: RestoreFacts, step: RestoreStep) -> RestorePlan:
    if (lost := target_lost(facts, step)) is not None:
        return lost
    if step is RestoreStep.TABLES:  # a second Job recognizes the copies of the first
        plan = plan_job_step(facts, step, "table restore", after="The live tables are unchanged.", repeatable=True)
    else:
        plan = plan_job_step(facts, step, "undo", after="", repeatable=False)
    if not plan.finished and facts.rival is not None and not facts.rival_gives_way:
        message = f"Stopped, because Restore {facts.rival} is replacing the data of {facts.target_name}."
        return failed(facts, step, "AnotherRestore", message)
    return plan
