"""Turn a database's facts into its list of problems, and say how much would be lost now. Pure.

`status`, `doctor`, the REST API, the dashboard and notifications all show the result. Kubernetes and a single server
differ only in how they gather the facts.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime

from matriarch.common.progress import duration, size
from matriarch.common.reasons import Reason
from matriarch.decide.backup.encryption import NOT_SAVED
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.health.rules import RULES, cluster_step, rule_for
from matriarch.decide.objects import rfc3339
from matriarch.reports.health import Assessment, Problem

MAX_LAG_BYTES = 256 << 20
MAX_LAG_SECONDS = 60.0
_DAY = 86_400
_COMMAND = re.compile(r"`(?P<words>matriarch (?P<verb>[a-z-]+)[^`]*)`")
_ORDER = {str(kind): position for position, kind in enumerate(RULES)}


@dataclass(frozen=True, slots=True)
class Node:
    name: str
    is_replica: bool = True
    connected: bool = True
    fault: str | None = None  # why it is not ready
    lag_bytes: int | None = None
    lag_seconds: float | None = None
    delayed: bool = False  # on purpose


@dataclass(frozen=True, slots=True, kw_only=True)
class Addressee:
    """What a printed command needs in order to reach this database and no other."""

    cluster: str | None = None  # its name in Kubernetes
    namespace: str | None = None
    options: Mapping[str, str] = field(default_factory=dict)
    """By command, the options that stand in for a project's settings."""

    def complete(self, step: str) -> str:
        def add_options(command: re.Match[str]) -> str:
            options = self.options.get(command["verb"])
            return f"`{command['words']} {options}`" if options else command[0]

        namespace = f" -n {self.namespace}" if self.namespace else ""
        name = f" {self.cluster}{namespace}" if self.cluster else ""
        return _COMMAND.sub(add_options, step.format(name=name, cluster=self.cluster or "NAME", namespace=namespace))


_PROJECT = Addressee()


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthFacts:
    now: datetime
    conditions: tuple[Condition, ...]
    nodes: tuple[Node, ...] = ()
    addressee: Addressee = _PROJECT
    recoverable_until: datetime | None = None
    is_continuous: bool = False
    """Whether the changes between two backups are meant to be stored too."""
    hibernated_at: datetime | None = None
    restore_proved_at: datetime | None = None
    store_checked_at: datetime | None = None
    """Set if nothing watches the store between two checks."""


def assess(facts: HealthFacts) -> Assessment:
    found = find_problems([*facts.conditions, *node_conditions(facts.nodes)], facts.addressee)
    until = facts.recoverable_until
    return Assessment(
        summary=f"{_describe_loss(facts)} {_describe_proof(facts)}{_describe_check(facts)}",
        recoverable_until=rfc3339(until),
        loss_seconds=_loss_seconds(facts, until) if until else None,
        restore_proved_at=rfc3339(facts.restore_proved_at),
        problems=tuple(problem for problem in found if problem.severity != "info"),
        advice=tuple(problem for problem in found if problem.severity == "info"),
    )


def find_problems(conditions: Iterable[Condition], addressee: Addressee = _PROJECT) -> list[Problem]:
    """Return the faults that these conditions report, including advice. Critical ones come first."""
    problems = []
    for condition in conditions:
        if (rule := rule_for(condition.type, condition.status, condition.reason)) is None:
            continue
        next_step = rule.next_step
        if addressee.cluster:
            next_step = cluster_step(condition.type, condition.reason, next_step)
        problem = Problem(
            severity=rule.severity,
            area=rule.area,
            type=str(condition.type),
            reason=condition.reason,
            message=condition.message or condition.reason,
            next_step=addressee.complete(next_step),
        )
        problems.append(problem)
    problems.sort(key=lambda problem: (problem.severity != "critical", _ORDER.get(problem.type, len(_ORDER))))

    # Available, Stalled and Ready often repeat one cause.
    distinct: dict[tuple[str, str], Problem] = {}
    for problem in problems:
        distinct.setdefault((problem.area, problem.message), problem)
    return list(distinct.values())


def node_conditions(nodes: Iterable[Node]) -> Iterator[Condition]:
    for node in nodes:
        if not node.connected:
            yield Condition(ConditionType.INSTANCE_READY, "False", "NotConnected", f"{node.name} is not connected.")
        elif node.fault is not None:
            yield Condition(
                ConditionType.INSTANCE_READY, "False", "NotReady", f"{node.name} is not ready: {node.fault}."
            )

        # The time alone proves nothing, because it also grows while the primary is idle.
        lag_bytes = node.lag_bytes or 0
        is_late = lag_bytes > 0 and (node.lag_seconds or 0) >= MAX_LAG_SECONDS
        if not node.delayed and (lag_bytes >= MAX_LAG_BYTES or is_late):
            seconds = f" and {duration(node.lag_seconds)}" if node.lag_seconds else ""
            yield Condition(
                ConditionType.REPLICA_CURRENT, "False", "Lagging", f"{node.name} is {size(lag_bytes)}{seconds} behind."
            )


def _describe_loss(facts: HealthFacts) -> str:
    until = facts.recoverable_until
    key_reasons = {condition.reason for condition in facts.conditions if condition.type == "BackupKeySaved"}
    if until is None and key_reasons & {NOT_SAVED, Reason.KEY_NOT_SAVED}:
        return "All data could be lost now: the only key of the backups is kept with the database."
    if until is None:
        return "All data could be lost now: no backup is known to be restorable."
    source = "it is recoverable" if facts.is_continuous else "it has only backups, which are recoverable"
    lost = _period(_loss_seconds(facts, until))
    return f"Losing the database now would lose at most {lost} of writes: {source} up to {rfc3339(until)}."


def _loss_seconds(facts: HealthFacts, until: datetime) -> int:
    """A hibernated cluster takes no writes, so its possible loss does not grow."""
    return _age(until, facts.hibernated_at or facts.now)


def _describe_proof(facts: HealthFacts) -> str:
    if facts.restore_proved_at is None:
        return "No drill has proved a restore yet."
    return f"A restore was last proved {_period(_age(facts.restore_proved_at, facts.now))} ago."


def _describe_check(facts: HealthFacts) -> str:
    if facts.store_checked_at is None or facts.recoverable_until is None:
        return ""
    return f" The store was last checked {_period(_age(facts.store_checked_at, facts.now))} ago."


def _age(time: datetime, now: datetime) -> int:
    return max(0, round((now - time).total_seconds()))


def _period(seconds: int) -> str:
    return duration(seconds) if seconds < 2 * _DAY else f"{seconds / _DAY:.0f} days"
