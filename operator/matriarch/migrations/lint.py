"""List the statements of pending migrations that destroy data, lock tables, may fail or prevent an atomic migration."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from matriarch.migrations.allowances import Allowance
from matriarch.migrations.destructive import ALTER_TABLE, ExistingData, parse_row_copy
from matriarch.migrations.drivers.base import Table
from matriarch.migrations.source import Engine, MigrationFile
from matriarch.migrations.squawk import BLOCKING_INDEX, LOCKING_RULES, find_locking
from matriarch.migrations.statements import IDENTIFIER, QUALIFIED, Statement, parse_name, split_clauses
from matriarch.migrations.steps import INDEX_PER_CHUNK, StatementGroup, is_atomic, plan_steps

Kind = Literal["Destructive", "Locking", "NotAtomic", "MayFail"]

# Findings are listed in this order, because a status or a screen shows only the first ones.
_RANKS: dict[Kind, int] = {"Destructive": 0, "MayFail": 0, "NotAtomic": 1, "Locking": 2}

_CREATE_INDEX = (
    rf"CREATE (?:UNIQUE )?INDEX (?:CONCURRENTLY )?(?:IF NOT EXISTS )?(?:(?P<index>{IDENTIFIER}) )?"
    rf"ON (?:ONLY )?(?P<table>{QUALIFIED})"
)
_DROP_INDEX = rf"DROP INDEX (?:IF EXISTS )?(?P<index>{QUALIFIED})(?: CASCADE| RESTRICT)?$"
_CREATE_TABLE = rf"CREATE TABLE (?:IF NOT EXISTS )?(?P<table>{QUALIFIED}) ?\((?P<definitions>.*)"
_COLUMN = rf"(?!(?:CONSTRAINT|CHECK|PRIMARY|UNIQUE|FOREIGN|EXCLUDE|NOT)\b)(?P<name>{IDENTIFIER})(?P<clauses>.*)"
_QUOTES = re.compile(r'["`\[\]]')
_FILLS_ITSELF = r"(?<!SET )\b(DEFAULT(?! NULL)|GENERATED|AS|\w*SERIAL\d?|INTEGER( NOT NULL)? PRIMARY KEY)\b"
# squawk has no rule for these.
_EXCLUSIVE = (
    r"VACUUM\b.*\bFULL\b|CLUSTER\b|LOCK\b|REFRESH MATERIALIZED VIEW (?!CONCURRENTLY)"
    r"|REPACK\b(?! ?\([^)]*\bCONCURRENTLY\b(?! (false|off|0)))"
)


@dataclass(frozen=True, slots=True)
class Finding:
    migration: str
    line: int
    kind: Kind
    rule: str
    message: str
    statement: str  # shortened, and without string values
    objects: tuple[str, ...] = ()  # what a destructive statement removes, if its text shows that; or a required column
    blocks: bool = False  # a destructive statement that the deploy could not observe and roll back

    @property
    def concerns_data(self) -> bool:
        return self.kind in ("Destructive", "MayFail")

    def unallowed(self, allow_destructive: Collection[str]) -> list[str]:
        """Return the entries that would have to be added to allow the statement."""
        allowance = Allowance.of(self.migration, allow_destructive)
        if self.kind != "Destructive" or allowance.everything:
            return []
        missing = [f"{self.migration}:{name}" for name in self.objects if not allowance.covers(name)]
        return missing if self.objects else [self.migration]


def lint(files: Sequence[MigrationFile], tables: Sequence[Table], engine: Engine) -> tuple[Finding, ...]:
    """Check the pending files against the tables that exist now. Blocks while squawk runs. Raises Refused."""
    existing = ExistingData(tables, engine)
    indexes_of_new_tables: set[str] = set()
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
            elif statement.match(INDEX_PER_CHUNK):
                message = "Blocks writes to one chunk at a time."
                findings.append(_finding(file, statement, "Locking", "index-per-chunk", message))
            elif engine == "postgresql" and _may_lock(statement, existing, indexes_of_new_tables):
                candidates.append((file, statement))
            for column in _new_required_columns(statement, statements, existing, engine):
                message = f"Adds the required column {column} without a default, which fails if the table has rows."
                finding = _finding(file, statement, "MayFail", "required-column", message)
                findings.append(replace(finding, objects=(column,)))
            for suspicion in existing.apply(statement, statements):
                finding = _finding(file, statement, "Destructive", suspicion.rule, suspicion.message)
                objects = tuple(loss.object_name for loss in suspicion.losses)
                findings.append(replace(finding, objects=objects, blocks=not is_atomic(steps)))

    locking = find_locking([statement.code for _, statement in candidates])
    for index, candidate in enumerate(candidates):
        if locking is None:
            findings.append(_finding(*candidate, "Locking", "unchecked", "May lock the table. squawk failed to run."))
        elif index in locking:
            findings.append(_finding(*candidate, "Locking", locking[index], LOCKING_RULES[locking[index]]))
    order = {file.name: index for index, file in enumerate(files)}
    return tuple(sorted(findings, key=lambda finding: (_RANKS[finding.kind], order[finding.migration], finding.line)))


def with_hypertable_advice(finding: Finding) -> Finding:
    """Complete a finding for a database with TimescaleDB, which refuses CONCURRENTLY on a hypertable."""
    if finding.rule != BLOCKING_INDEX:
        return finding
    advice = "A hypertable takes WITH (timescaledb.transaction_per_chunk) instead."
    return replace(finding, message=f"{finding.message} {advice}")


def _new_required_columns(
    statement: Statement, file: Sequence[Statement], existing: ExistingData, engine: Engine
) -> Iterator[str]:
    """Yield each NOT NULL column that ADD COLUMN or a rebuild gives no value for the existing rows."""
    filled: Sequence[str] = ()
    if (altered := statement.match(ALTER_TABLE)) and existing.contains(altered["table"]):
        table = altered["table"]
        definitions = altered["actions"]
        prefix = "ADD (?:COLUMN )?(?:IF NOT EXISTS )?"
    elif (copy := parse_row_copy(statement)) and copy.columns and existing.contains(copy.source):
        table = copy.source
        filled = parse_name(copy.columns, engine)
        prefix = ""
        definitions = _column_definitions(copy.target, file[: file.index(statement)], engine)
    else:
        return
    for definition in split_clauses(definitions, ","):
        column = re.match(prefix + _COLUMN, definition.strip(), re.IGNORECASE)
        if column is None or parse_name(column["name"], engine)[0] in filled:
            continue
        if _has_clause(column["clauses"], r"\bNOT NULL\b") and not _has_clause(column["clauses"], _FILLS_ITSELF):
            yield _QUOTES.sub("", f"{table}.{column['name']}")


def _column_definitions(table: str, statements: Sequence[Statement], engine: Engine) -> str:
    """Return the text after the opening parenthesis of the table's last CREATE TABLE."""
    for statement in reversed(statements):
        created = statement.match(_CREATE_TABLE)
        if created and parse_name(created["table"], engine) == parse_name(table, engine):
            return created["definitions"]
    return ""


def _has_clause(code: str, pattern: str) -> bool:
    return len(split_clauses(code, pattern)) > 1


def _may_lock(statement: Statement, existing: ExistingData, indexes_of_new_tables: set[str]) -> bool:
    """Return whether the statement works on a table from before the deploy. Adds to `indexes_of_new_tables`."""
    # A new table's foreign key also locks its parent, but has no rows to check, so NOT VALID would gain nothing.
    if altered := statement.match(ALTER_TABLE):
        return existing.contains(altered["table"])
    if created := statement.match(_CREATE_INDEX):
        is_existing = existing.contains(created["table"])
        if created["index"] and not is_existing:
            indexes_of_new_tables.add(parse_name(created["index"], "postgresql")[-1])
        return is_existing
    if dropped := statement.match(_DROP_INDEX):
        return parse_name(dropped["index"], "postgresql")[-1] not in indexes_of_new_tables
    return statement.match(r"(DROP INDEX|REINDEX)\b") is not None


def _not_atomic(file: MigrationFile, steps: Sequence[StatementGroup]) -> Finding:
    if outside := next((step for step in steps if not step.transactional), None):
        message = "Cannot run in a transaction, so a failure can leave the migration partly applied."
        return _finding(file, outside.statements[0], "NotAtomic", "outside-transaction", message)
    message = "The statements before this one must commit first, so a failure can leave the migration partly applied."
    return _finding(file, steps[1].statements[0], "NotAtomic", "several-transactions", message)


def _finding(file: MigrationFile, statement: Statement, kind: Kind, rule: str, message: str) -> Finding:
    short = textwrap.shorten(statement.code[:400], 160, placeholder=" …")
    return Finding(file.name, statement.line, kind, rule, message, short)
