"""Turn the outcome of one pass over a database into its verdict, its conditions and its drift."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.database.plan import Pending, SubjectKind
from matriarch.decide.verdict import Readiness, Verdict

_SEVERITY = (Readiness.STALLED, Readiness.WORKING, Readiness.READY)
_MESSAGES_SHOWN = 10


@dataclass(slots=True)
class Outcome:
    """What one pass did. It is filled in as the pass goes, so that a lost connection loses no report of drift."""

    changed: list[str] = field(default_factory=list)  # subjects
    pending: list[Pending] = field(default_factory=list)
    complete: bool = False  # every subject was compared
    owner: str | None = None
    extensions: dict[str, str] = field(default_factory=dict)
    locale_difference: str | None = None
    expiry_unfinished: bool = False
    warnings: list[Condition] = field(default_factory=list)  # risks that the operator cannot remove


def overall_verdict(outcome: Outcome) -> Verdict:
    verdict = _most_severe(outcome.pending) or Verdict.ready("Applied", "The database matches its spec.")
    if outcome.locale_difference and verdict.reason == "Applied":
        verdict = Verdict.ready("Applied", f"All but the locale is applied. {outcome.locale_difference}")
    if verdict.reason == "Applied":
        return Verdict.ready("Applied", " ".join([verdict.message, *(w.message for w in outcome.warnings)]))
    return verdict


def _most_severe(pending: Sequence[Pending]) -> Verdict | None:
    verdicts = sorted((item.verdict for item in pending), key=lambda verdict: _SEVERITY.index(verdict.readiness))
    if not verdicts:
        return None
    messages = list(dict.fromkeys(verdict.message for verdict in verdicts))
    more = f" And {len(messages) - _MESSAGES_SHOWN} more." if len(messages) > _MESSAGES_SHOWN else ""
    return Verdict(verdicts[0].readiness, verdicts[0].reason, " ".join(messages[:_MESSAGES_SHOWN]) + more)


def extra_conditions(outcome: Outcome, *, protects_tables: bool) -> list[Condition]:
    """Return the conditions beside Ready, Reconciling and Stalled."""
    conditions = list(outcome.warnings)
    verdict = overall_verdict(outcome)
    if verdict.reason == "Conflict":
        conditions.append(Condition(ConditionType.CONFLICT, "True", verdict.reason, verdict.message))
    if outcome.locale_difference:
        conditions.append(Condition(ConditionType.LOCALE_MATCHES, "False", "LocaleDiffers", outcome.locale_difference))
    if not protects_tables:
        return conditions
    protections = (SubjectKind.ROW_SECURITY, SubjectKind.AUDIT_LOG, SubjectKind.AUDIT_TRIGGERS, SubjectKind.REDACTION)
    tables = [item for item in outcome.pending if item.subject.startswith(protections)]
    if not outcome.complete:
        return [*conditions, Condition(ConditionType.TABLES_PROTECTED, "Unknown", verdict.reason, verdict.message)]
    if problem := _most_severe(tables):
        return [*conditions, Condition(ConditionType.TABLES_PROTECTED, "False", problem.reason, problem.message)]
    return [
        *conditions,
        Condition(ConditionType.TABLES_PROTECTED, "True", "Applied", "All policies and audit triggers are in place."),
    ]


def drifted(outcome: Outcome, *, spec_was_applied: bool, pending_before: Collection[str]) -> list[str]:
    """Return the changed subjects that had already been in place under the same spec."""
    return [subject for subject in outcome.changed if spec_was_applied and subject not in pending_before]
