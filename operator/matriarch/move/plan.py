"""Match the source's tables and columns with the target's, and report what has no counterpart. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.move.findings import Findings, Notice, Problem
from matriarch.move.source import SourceTable
from matriarch.move.target import TargetColumn, TargetTable

HISTORY_TABLES = ("_prisma_migrations", "_matriarch_migrations")
LITESTREAM_TABLES = ("_litestream_lock", "_litestream_seq")
ALL_TABLES = "*"

_LEFT_OUT_KINDS = {"view": "a view", "virtual": "a virtual table", "shadow": "the storage of a virtual table"}


@dataclass(frozen=True, slots=True)
class Options:
    check_only: bool = False
    verify: bool = True
    skip: frozenset[str] = frozenset()  # `Table` or `Table.column`, as the source spells them
    replace: frozenset[str] = frozenset()  # tables whose rows in the target may be deleted, or ALL_TABLES
    disable_triggers: bool = False


@dataclass(frozen=True, slots=True)
class TablePlan:
    source: SourceTable
    target: TargetTable
    columns: dict[str, TargetColumn]  # by their name in the source
    replace: bool = False

    @property
    def name(self) -> str:
        return self.source.name

    @property
    def target_columns(self) -> list[str]:
        return [column.name for column in self.columns.values()]

    @property
    def selected_columns(self) -> list[str]:
        """The columns to read from the source: those that move, then the rest of the key."""
        return list(dict.fromkeys([*self.columns, *self.source.key]))

    @property
    def large_columns(self) -> list[str]:
        return [name for name, column in self.columns.items() if not column.type.is_small]

    def source_columns(self, target_columns: Sequence[str]) -> list[str] | None:
        """Return the source's names for `target_columns`, or None if one of them is not moved."""
        names = {column.name: name for name, column in self.columns.items()}
        return [names[name] for name in target_columns] if names.keys() >= set(target_columns) else None


def plan_move(
    sources: Sequence[SourceTable], targets: Sequence[TargetTable], options: Options, findings: Findings
) -> list[TablePlan]:
    """Return the tables to move. Raises Refused (BadSpec) if an option names something that the source lacks."""
    _check_names(sources, options)
    unmatched = {table.name: table for table in targets if table.name not in HISTORY_TABLES}
    plans = []
    for source in sources:
        if (why := _why_left_out(source, options)) is not None:
            findings.add(Notice.LEFT_OUT, source.name, None, f"left out: {why}")
        elif (name := _match(source.name, unmatched)) is None:
            findings.add(Problem.NO_TARGET, source.name, None, _no_target("table", source.name))
        elif (plan := _plan_table(source, unmatched.pop(name), options, findings)) is not None:
            plans.append(plan)
    for name in unmatched:
        findings.add(Notice.NOT_IN_SOURCE, name, None, "the table in the target receives no rows")
    return plans


def _check_names(sources: Sequence[SourceTable], options: Options) -> None:
    tables = {table.name for table in sources}
    columns = {f"{table.name}.{column}" for table in sources for column in table.columns}
    if unknown := (options.skip - tables - columns) | (options.replace - tables - {ALL_TABLES}):
        raise Refused(
            f"The source has no {', '.join(sorted(unknown))}. Check the spelling in --skip and --replace.",
            reason=Reason.BAD_SPEC,
        )


def _why_left_out(table: SourceTable, options: Options) -> str | None:
    if table.name in HISTORY_TABLES:
        return "PostgreSQL has its own migration history"
    if table.name in LITESTREAM_TABLES:
        return "it belongs to Litestream"
    if table.name in options.skip:
        return "--skip"
    return _LEFT_OUT_KINDS.get(table.kind)


def _match(name: str, candidates: Collection[str]) -> str | None:
    """Prefer the same spelling. SQLite ignores case, and PostgreSQL folds unquoted names to lower case."""
    if name in candidates:
        return name
    similar = [candidate for candidate in candidates if candidate.lower() == name.lower()]
    return similar[0] if len(similar) == 1 else None


def _no_target(kind: str, name: str) -> str:
    return f"the target has no such {kind}; add it, or leave it out with --skip {shlex.quote(name)}"


def _plan_table(source: SourceTable, target: TargetTable, options: Options, findings: Findings) -> TablePlan | None:
    table = source.name
    if not target.owned:
        findings.add(Problem.NOT_OWNER, table, None, "another role owns the table in the target; connect as its owner")
        return None
    for trigger in target.triggers:
        if options.disable_triggers:
            findings.add(Notice.TRIGGER_DISABLED, table, None, f"trigger {trigger} does not fire for the moved rows")
        else:
            message = f"trigger {trigger} would fire for the moved rows; add --disable-triggers"
            findings.add(Problem.TRIGGER, table, None, message)
    columns = _match_columns(source, target, options, findings)
    if not columns:
        findings.add(Problem.NO_TARGET, table, None, f"no column is left to move; use --skip {shlex.quote(table)}")
        return None
    return TablePlan(source, target, columns, replace=bool(options.replace & {table, ALL_TABLES}))


def _match_columns(
    source: SourceTable, target: TargetTable, options: Options, findings: Findings
) -> dict[str, TargetColumn]:
    table = source.name
    unmatched = {column.name: column for column in target.columns if not column.generated}
    columns = {}
    for name in source.columns:
        if f"{table}.{name}" in options.skip:
            findings.add(Notice.LEFT_OUT, table, name, "left out: --skip")
        elif (match := _match(name, unmatched)) is not None:
            columns[name] = unmatched.pop(match)
        elif name in source.generated:
            findings.add(Notice.LEFT_OUT, table, name, "left out: a generated column")
        else:
            findings.add(Problem.NO_TARGET, table, name, _no_target("writable column", f"{table}.{name}"))
    for name, column in unmatched.items():
        if column.not_null and not column.has_default:
            message = "the column is NOT NULL in the target, has no default and gets no value from the source"
            findings.add(Problem.NO_SOURCE, table, name, message)
        else:
            value = "its default" if column.has_default else "NULL"
            findings.add(Notice.NOT_IN_SOURCE, table, name, f"the column in the target receives {value}")
    return columns
