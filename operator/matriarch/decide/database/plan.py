"""The parts of a plan. Each concerns one subject, such as `schema billing`, which the status shows to users."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from matriarch.decide.verdict import Verdict

_NAMES_SHOWN = 20


class SubjectKind(StrEnum):
    """The start of the names of those subjects that rules treat differently. A Database's status stores the names."""

    ROLE = "role"
    ROW_SECURITY = "row security"
    AUDIT_LOG = "audit log"
    AUDIT_TRIGGERS = "audit triggers"
    REDACTION = "redaction"


@dataclass(frozen=True, slots=True)
class Change:
    """Statements that run in one transaction. A single statement runs without one, as CREATE DATABASE must."""

    subject: str
    statements: tuple[str, ...]
    as_owner: bool = False  # set for every statement that contains SQL from the spec
    is_routine: bool = False  # reported neither as applied nor as drift


@dataclass(frozen=True, slots=True)
class Pending:
    """A subject that cannot be put in place now. A verdict of READY does not keep the Database from being ready."""

    subject: str
    verdict: Verdict


Plan = list[Change | Pending]


def stalled(subject: str, reason: str, message: str) -> Pending:
    return Pending(subject, Verdict.stalled(reason, message))


def waiting(subject: str, reason: str, message: str) -> Pending:
    return Pending(subject, Verdict.working(reason, message))


def missing_role(subject: str, role: str) -> Pending:
    return waiting(subject, "MissingRole", f"Waiting for the role {role}, which a DatabaseRole can create.")


def missing_table(subject: str, what: str) -> Pending:
    """Tables come from migrations, and those may in turn wait for the Database to be ready."""
    return Pending(subject, Verdict.ready("WaitingForTables", f"Waiting for the {what}."))


def listed(names: Sequence[str]) -> str:
    """Join names for a message of limited length."""
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return ", ".join(names[:_NAMES_SHOWN]) + more
