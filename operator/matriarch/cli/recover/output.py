"""Show a recovery's plan and its outcome, as text or as one JSON document."""

from __future__ import annotations

from collections.abc import Iterable

from matriarch.cli.recover.journal import Journal
from matriarch.cli.terminal import table
from matriarch.common.console import printable
from matriarch.decide.recover.advice import after_stop
from matriarch.decide.recover.outcome import Measure, data_loss, recovery_time
from matriarch.kube.client import Object


def format_plan(journal: Journal) -> str:
    plan = journal.plan
    steps: list[str] = []
    for number, step in enumerate(plan.steps, 1):
        suffix = " (done)" if number <= len(journal.results) else ""
        steps.append(f"{number}. {step.describe()}{suffix}")
    sections = {"Diagnosis": plan.findings, "Plan": steps or ["Nothing to do."], "Before you continue": plan.warnings}
    return "\n\n".join(_section(title, lines) for title, lines in sections.items() if lines)


def format_outcome(journal: Journal) -> str:
    plan = journal.plan
    results = journal.results
    rows = [
        _row("Recovery time", "", recovery_time(plan, results)),
        _row("Data loss", "up to ", data_loss(plan, results)),
    ]
    notes = [f"{plan.serving_cluster} is ready for clients."]
    for result in results:
        notes += result.notes
    parts = [_section("Result", notes), table(("", "REACHED", "OBJECTIVE", "MET"), rows)]
    if plan.follow_up:
        parts.append(_section("Next", plan.follow_up))
    return "\n\n".join(parts)


def format_stop(journal: Journal) -> str:
    """Show what a plan that has not finished has changed, and what to do next."""
    finished = journal.plan.steps[: len(journal.results)]
    changes = [step.describe() for step in finished] or ["No step has finished."]
    next_steps = after_stop(journal.plan, len(finished), has_failed=bool(journal.failure))
    return f"\n{_section('Done so far', changes)}\n\n{_section('Next', next_steps)}"


def to_document(journal: Journal) -> Object:
    plan = journal.plan
    results = journal.results
    if journal.failure:
        state = "Failed"
    elif not journal.is_open:
        state = "Complete"
    else:
        state = "Started" if results else "Planned"
    steps: list[Object] = [
        {"action": step.action, "subject": step.subject, "description": step.describe()} for step in plan.steps
    ]
    for step, result in zip(steps, results, strict=False):
        step |= {"finishedAt": result.finished.isoformat(), "notes": result.notes}
    document: Object = {
        "cluster": journal.cluster,
        "procedure": journal.procedure,
        "state": state,
        "servingCluster": plan.serving_cluster,
        "findings": plan.findings,
        "warnings": plan.warnings,
        "steps": steps,
        "followUp": plan.follow_up,
    }
    if journal.failure:
        document["failure"] = journal.failure
    elif results and not journal.is_open:
        for key, measure in (("recoveryTime", recovery_time(plan, results)), ("dataLoss", data_loss(plan, results))):
            document[key] = {"seconds": measure.seconds, "objectiveSeconds": measure.objective, "met": measure.met}
    return document


def _section(title: str, lines: Iterable[str]) -> str:
    return "\n".join([f"{title}:", *(f"  {printable(line)}" for line in lines)])


def _row(title: str, prefix: str, measure: Measure) -> tuple[str, ...]:
    if measure.seconds is None:
        reached = "unknown"
    elif measure.seconds == 0:
        reached = "none"
    else:
        reached = prefix + _duration(measure.seconds)
    objective = "not set" if measure.objective is None else _duration(measure.objective)
    met = {True: "yes", False: "NO", None: "-"}[measure.met]
    return title, reached, objective, met


def _duration(seconds: int) -> str:
    parts = ((seconds // 3600, "h"), (seconds // 60 % 60, "min"), (seconds % 60, "s"))
    return " ".join(f"{count} {unit}" for count, unit in parts if count) or "0 s"
