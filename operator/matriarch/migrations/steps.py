"""Divide a migration into steps, each of which commits on its own. Pure.

Most files are one step, and therefore atomic. A file has more steps only if it commits in the middle, contains a
statement that cannot run in a transaction, or uses an enum value that it adds.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby

from matriarch.common.errors import Refused
from matriarch.migrations.allowances import ALLOW_NONE, Allowance
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import Engine, MigrationFile
from matriarch.migrations.statements import QUALIFIED, Statement, parse_name, split_statements

CONCURRENT = r"(CREATE (UNIQUE )?INDEX|DROP INDEX|REINDEX\b.*|ALTER TABLE\b.* DETACH PARTITION\b.*)[ (]CONCURRENTLY\b"
INDEX_PER_CHUNK = (
    r'CREATE (UNIQUE )?INDEX\b.*\b(timescaledb|tsdb)"?\."?transaction_per_chunk\b(?!"? ?= ?(false|off|0)\b)'
)
_OUTSIDE_TRANSACTION = {
    "postgresql": rf"{CONCURRENT}|VACUUM\b|CLUSTER$|ALTER SYSTEM\b|REINDEX (\(.*\) ?)?(SCHEMA|DATABASE|SYSTEM)\b"
    rf"|(CREATE|DROP) (DATABASE|TABLESPACE|SUBSCRIPTION)\b|{INDEX_PER_CHUNK}"
    r"|REPACK ?(\([^)]*\))? ?(USING INDEX)?$|REPACK ?\([^)]*\b(CONCURRENTLY|ANALY[SZ]E)\b",
    "sqlite": r"(VACUUM|ATTACH|DETACH)\b|PRAGMA (\w+\.)?(journal_mode|wal_checkpoint|synchronous)\b",
}
_BEGIN = r"(BEGIN|START TRANSACTION)\b"
_COMMIT = r"(COMMIT|END)( WORK| TRANSACTION)?$"
_UNSUPPORTED = r"(ROLLBACK|ABORT)\b(?!.* TO\b)|(COMMIT|END)\b.* (CHAIN|PREPARED)\b|PREPARE TRANSACTION\b"
_NEW_ENUM_VALUE = re.compile(r"\bADD\s+VALUE\s+(?:IF\s+NOT\s+EXISTS\s+)?('(?:[^']|'')*')", re.IGNORECASE)
_FOREIGN_KEYS = r"PRAGMA (?:\S+ ?\. ?)?\W?foreign_keys\W? ?[=(]"
_SWITCHED_ON = re.compile(r"[=(]\s*['\"]?(on|true|yes|0*[1-9])", re.IGNORECASE)
_BODY = re.compile(r"(\$\w*\$)(.*)\1|'((?:[^']|'')*;(?:[^']|'')*)'", re.DOTALL)
_INNER_COMMIT = re.compile(r"(?:^|;|\b(?:BEGIN|THEN|ELSE|LOOP) )COMMIT(?:;| AND\b)", re.IGNORECASE)
_CALL = re.compile(rf"(?i)\bCALL ({QUALIFIED})")


@dataclass(frozen=True, slots=True)
class StatementGroup:
    statements: tuple[Statement, ...]
    transactional: bool = True
    foreign_keys: bool = True  # SQLite: False switches them off before BEGIN and checks them before COMMIT
    without_cascades: frozenset[int] = frozenset()  # SQLite: the statements after `PRAGMA foreign_keys = OFF`
    allowance: Allowance = ALLOW_NONE
    later: Callable[[], Iterable[Statement]] = tuple  # returns those of the file's later steps
    later_files: Callable[[], Iterable[Statement]] = tuple  # returns those of the deploy's later files

    @property
    def line(self) -> int:
        return self.statements[0].line if self.statements else 1

    def batches(self) -> Iterator[tuple[Statement, ...]]:
        """Yield the statements one by one, but consecutive INSERTs and UPDATEs together, to save round trips."""
        for is_batchable, run in groupby(
            self.statements, lambda statement: bool(statement.match(r"(INSERT|UPDATE)\b"))
        ):
            if is_batchable:
                yield tuple(run)
            else:
                yield from ((statement,) for statement in run)


def is_atomic(steps: Sequence[StatementGroup]) -> bool:
    return len(steps) == 1 and steps[0].transactional


def plan_steps(
    file: MigrationFile, engine: Engine, *, separately: bool = False, procedures: Sequence[tuple[str, str]] = ()
) -> list[StatementGroup]:
    """Return at least one step. Raises Refused (BadMigrationSource).

    `separately` gives each statement outside BEGIN … COMMIT its own step. It is for files that PostgreSQL has refused
    to run in one transaction for a reason that their text does not show. `procedures` has the names and bodies of
    the stored procedures, because a call of one that commits must run outside a transaction.
    """
    # On SQLite, the statements of a table rebuild stay together, because foreign keys are checked before each commit.
    separately = separately or (engine == "postgresql" and not file.transactional)
    statements = list(split_statements(file.sql, engine))
    commit_after = _enum_commit_points(statements)
    committing = _committing_blocks(statements, procedures)
    steps: list[StatementGroup] = []
    group: list[Statement] = []
    in_block = False  # between the file's own BEGIN and COMMIT
    pragma_on = file.foreign_keys != "off"
    without_cascades: set[int] = set()

    def close_group() -> None:
        if group:
            # With foreign keys on, the DROP TABLE of a rebuild would delete the rows of child tables.
            drops = engine == "sqlite" and any(statement.match(r"DROP TABLE\b") for statement in group)
            keys = not (drops or without_cascades or file.foreign_keys == "deferred")
            steps.append(StatementGroup(tuple(group), foreign_keys=keys, without_cascades=frozenset(without_cascades)))
        group.clear()
        without_cascades.clear()

    for index, statement in enumerate(statements):
        if statement.match(_UNSUPPORTED):
            raise Refused(
                f"{file.name}, line {statement.line}: `{statement.code}` is not supported, because the history could "
                "not record what was applied. Use plain BEGIN and COMMIT.",
                reason=MigrationReason.BAD_SOURCE,
            )
        if statement.match(_BEGIN):
            in_block = True
            if statement.match(r".* ISOLATION LEVEL\b"):  # A repeated BEGIN still sets this in PostgreSQL.
                group.append(statement)
        elif statement.match(_COMMIT):
            in_block = False
            close_group()
        elif engine == "sqlite" and statement.match(_FOREIGN_KEYS):
            pragma_on = bool(_SWITCHED_ON.search(statement.text if "''" in statement.code else statement.code))
        elif not in_block and (
            statement.match(_OUTSIDE_TRANSACTION[engine])
            or index in committing
            or (separately and statement.match(r"(DO|CALL)\b"))
        ):
            close_group()
            steps.append(StatementGroup((statement,), transactional=False))
        else:
            if not pragma_on and not statement.match(r"(PRAGMA|CREATE)\b"):
                without_cascades.add(len(group))
            group.append(statement)
            if not in_block and (separately or index in commit_after):
                close_group()
    close_group()
    return steps or [StatementGroup(())]


def may_leave_transaction(file: MigrationFile, step: StatementGroup) -> bool:
    """Return whether a step that PostgreSQL has refused inside a transaction may run outside one.

    A no-transaction directive permits that. Each statement is still tried inside one first, so that the guards can roll
    it back. DISCARD ALL never qualifies, because it would release the deploy lock.
    """
    if file.transactional or not step.transactional or len(step.statements) != 1:
        return False
    return bool(step.statements[0].match(r"(CREATE|ALTER|REINDEX|CLUSTER|REPACK)\b"))


def savepoint(statement: Statement, engine: Engine) -> tuple[str, str]:
    """Return SAVEPOINT or ROLLBACK with the savepoint's name, or empty strings for any other statement."""
    match = statement.match(r"(SAVEPOINT|ROLLBACK)\b")
    return (match[1].upper(), parse_name(statement.code, engine)[-1]) if match else ("", "")


def block_code(statement: Statement) -> str:
    """Return the body of a DO block or a routine, without comments and strings."""
    body = _BODY.search(statement.text)
    if body is None:
        return ""
    dollar_tag, dollar_quoted, single_quoted = body.groups()
    return _code(dollar_quoted if dollar_tag else single_quoted.replace("''", "'"))


def _code(body: str) -> str:
    return ";".join(statement.code for statement in split_statements(body, "postgresql"))


def _committing_blocks(statements: Sequence[Statement], procedures: Sequence[tuple[str, str]]) -> set[int]:
    """Return the indexes of the DO and CALL statements that commit, directly or in a procedure."""
    bodies = {name: _code(body) for name, body in procedures}

    def commits(code: str, visited: set[str]) -> bool:
        if _INNER_COMMIT.search(code):
            return True
        called = {parse_name(name, "postgresql")[-1] for name in _CALL.findall(code)}
        return any(commits(bodies.get(name, ""), visited | called) for name in called - visited)

    blocks = set()
    for index, statement in enumerate(statements):
        if created := statement.match(rf"CREATE (?:OR REPLACE )?PROCEDURE ({QUALIFIED})"):
            bodies[parse_name(created[1], "postgresql")[-1]] = block_code(statement)
        elif statement.match(r"(DO|CALL)\b") and commits(f"{statement.code};{block_code(statement)}", set()):
            blocks.add(index)
    return blocks


def _enum_commit_points(statements: Sequence[Statement]) -> set[int]:
    """Return the indexes of the statements after which a commit is needed, because the next uses a new enum value."""
    points: set[int] = set()
    patterns: list[str] = []
    last_added = 0
    for index, statement in enumerate(statements):
        if statement.match(r"(ALTER TYPE|DO)\b") and (added := _NEW_ENUM_VALUE.findall(statement.text)):
            patterns += map(_enum_value_pattern, added)
            last_added = index
        elif any(re.search(pattern, statement.text) for pattern in patterns):
            points.add(last_added)
            patterns.clear()
    return points


def _enum_value_pattern(literal: str) -> str:
    """Return a pattern that finds the value as a string, or as an element of an array literal."""
    value = re.escape(literal[1:-1])
    return rf"""'{value}'|[{{,] ?"?{value}"?[,}}][^\n]*'"""
