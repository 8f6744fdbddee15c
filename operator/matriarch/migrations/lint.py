"""List the statements of pending migrations that destroy data, lock tables or prevent an atomic migration."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from matriarch.migrations.destructive import ALTER_TABLE, ExistingData
from matriarch.migrations.drivers.base import Table
from matriarch.migrations.source import Engine, MigrationFile
from matriarch.migrations.squawk import LOCKING_RULES, find_locking
from matriarch.migrations.statements import QUALIFIED, Statement
from matriarch.migrations.steps import Step, is_atomic, plan_steps

Kind = Literal["Destructive", "Locking", "NotAtomic"]

_CREATE_INDEX = rf"CREATE (?:UNIQUE )?INDEX\b.*? ON (?:ONLY )?({QUALIFIED})"
# squawk has no rule for these.
_EXCLUSIVE = r"VACUUM\b.*\bFULL\b|CLUSTER\b|LOCK\b|REFRESH MATERIALIZED VIEW (?!CONCURRENTLY)"


@dataclass(frozen=True, slots=True)
class Finding:
    migration: str
    line: int
    kind: Kind
    rule: str
    message: str
    statement: str  # shortened, and without string values


def lint(files: Sequence[MigrationFile], tables: Sequence[Table], engine: Engine) -> tuple[Finding, ...]:
    """Check the pending files against the tables that exist now. Blocks while squawk runs. Raises Refused."""
    existing = ExistingData(tables, engine)
    findings: list[Finding] = []
    candidates: list[tuple[MigrationFile, Statement]] = []
    for file in files:
        steps = plan_steps(file, engine)
        if not is_atomic(steps):
            findings.append(_not_atomic(file, steps))
        statements = [statement for step in steps for statement in step.statements] if tables else []
        for statement in statements:
            if engine == "postgresql" and statement.match(_EXCLUSIVE):
                findings.append(
                    _finding(file, statement, "Locking", "exclusive-lock", "Locks the table until it ends.")
                )
            elif engine == "postgresql" and _may_lock(statement, existing):
                candidates.append((file, statement))
            losses = existing.apply(statement, statements)
            findings += [_finding(file, statement, "Destructive", rule, message) for rule, message in losses]
    locking = find_locking([statement.code for _, statement in candidates])
    for index, candidate in enumerate(candidates):
        if locking is None:
            findings.append(_finding(*candidate, "Locking", "unchecked", "May lock the table. squawk failed to run."))
        elif index in locking:
            findings.append(_finding(*candidate, "Locking", locking[index], LOCKING_RULES[locking[index]]))
    order = {file.name: index for index, file in enumerate(files)}
    return tuple(sorted(findings, key=lambda finding: (order[finding.migration], finding.line)))


def _may_lock(statement: Statement, existing: ExistingData) -> bool:
    if found := statement.match(ALTER_TABLE) or statement.match(_CREATE_INDEX):
        references = statement.match(rf".* REFERENCES ({QUALIFIED})")
        return existing.contains(found[1]) or (references is not None and existing.contains(references[1]))
    return statement.match(r"(DROP INDEX|REINDEX)\b") is not None


def _not_atomic(file: MigrationFile, steps: Sequence[Step]) -> Finding:
    if outside := next((step for step in steps if not step.transactional), None):
        message = "Cannot run in a transaction, so a failure can leave the migration partly applied."
        return _finding(file, outside.statements[0], "NotAtomic", "outside-transaction", message)
    message = "The statements before this one must commit first, so a failure can leave the migration partly applied."
    return _finding(file, steps[1].statements[0], "NotAtomic", "several-transactions", message)


def _finding(file: MigrationFile, statement: Statement, kind: Kind, rule: str, message: str) -> Finding:
    short = textwrap.shorten(statement.code[:400], 160, placeholder=" …")
    return Finding(file.name, statement.line, kind, rule, message, short)
