"""Diagnose backups: the store, permissions, space, and what the latest backups reported."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from matriarch.cli.doctor.check import Check, Fault, or_pass
from matriarch.cli.doctor.problems import checks_of
from matriarch.common.progress import duration, size
from matriarch.decide.health.rules import FREE_SPACE
from matriarch.reports.health import Problem

MAX_AGE = 26 * 3600  # seconds; a daily backup, with some slack

_CHECKS = ("store", "permissions", "space", "logs")


@dataclass(frozen=True, slots=True)
class BackupFacts:
    faults: tuple[Fault, ...] = ()
    """Those of a store that was read directly. The caller turns them into problems."""
    warnings: tuple[str, ...] = ()
    store: str | None = None  # set if it is known to be reachable
    is_writable: bool = False  # False if that is not known
    free_bytes: int | None = None  # unknown for a bucket
    needed_bytes: int | None = None  # for one more backup
    latest: str | None = None  # the newest good backup
    latest_age: float | None = None  # seconds
    max_age: float | None = MAX_AGE  # None if a schedule defines it
    failure_reason: str | None = None  # of the Backup that failed last
    failed_job: str | None = None


def check_backups(facts: BackupFacts, problems: Sequence[Problem]) -> list[Check]:
    found = checks_of([_with_cause(problem, facts) for problem in problems], "backups")
    found += _log_checks(facts, problems)
    by_name = {name: [check for check in found if check.name == name] for name in _CHECKS}
    others = [check for check in found if check.name not in _CHECKS]
    if facts.store is None:
        for name, checks in by_name.items():
            others += checks or [Check(name, "skip", "The store has not been reached.")]
        return others
    access = "Backups can be written." if facts.is_writable else "The store can be read. Only a backup tests writing."
    age = "" if facts.latest_age is None else f", {duration(facts.latest_age)} old"
    newest = [Check("logs", "pass", f"The newest good backup is {facts.latest}{age}.")] if facts.latest else []
    return [
        *others,
        *or_pass("store", by_name["store"], f"{facts.store} is reachable."),
        *or_pass("permissions", by_name["permissions"], access),
        *(by_name["space"] or [_space_check(facts)]),
        *(by_name["logs"] or newest),
    ]


def _with_cause(problem: Problem, facts: BackupFacts) -> Problem:
    """The failed Backup shows which check has failed, and where its log is."""
    if problem.reason != "LastBackupFailed" or facts.failure_reason is None:
        return problem
    logs = f" See `kubectl logs job/{facts.failed_job}`." if facts.failed_job else ""
    return replace(problem, reason=facts.failure_reason, next_step=problem.next_step + logs)


def _space_check(facts: BackupFacts) -> Check:
    if facts.free_bytes is None:
        return Check("space", "skip", "The store's free space is not known. No backup has reported it to be full.")
    needed = facts.needed_bytes or 0
    detail = f"{size(facts.free_bytes)} are free" + (f", and a backup takes about {size(needed)}." if needed else ".")
    if facts.free_bytes > 2 * needed:
        return Check("space", "pass", detail)
    return Check("space", "fail" if facts.free_bytes <= needed else "warn", detail, FREE_SPACE)


def _log_checks(facts: BackupFacts, problems: Sequence[Problem]) -> Iterator[Check]:
    reasons = {problem.reason for problem in problems if (problem.area, problem.severity) == ("backups", "critical")}
    if facts.latest is None:
        is_explained = "NoBackup" in reasons or (facts.store is None and reasons)
        if not is_explained:
            yield Check("logs", "fail", "There is no good backup.", "Run `matriarch backup`, and schedule it.")
    elif facts.latest_age is not None and facts.max_age is not None and facts.latest_age > facts.max_age:
        detail = f"The newest good backup, {facts.latest}, is {duration(facts.latest_age)} old."
        yield Check("logs", "warn", detail, "Check that the scheduled backup still runs.")
    for warning in facts.warnings:
        yield Check("logs", "warn", warning, "See `matriarch backups` and `matriarch verify`.")
