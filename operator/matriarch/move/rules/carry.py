"""Create the source's partial unique indexes and checks in the target, and name every other rule that it lacks."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.move.findings import Findings, Notice
from matriarch.move.options import Options
from matriarch.move.plan import TablePlan
from matriarch.move.rules.comparison import MissingRule, RuleComparison, Translation
from matriarch.move.rules.target_rules import normal_form, read_rules
from matriarch.move.rules.translation import translate_exactly
from matriarch.move.schema.catalog import read_definition
from matriarch.move.source import Source
from matriarch.move.target import STATEMENT_ERRORS
from matriarch.sql.server import Session

_TRIGGERS = "SELECT name FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = ? COLLATE NOCASE ORDER BY name"


async def carry_rules(
    session: Session, source: Source, plans: Sequence[TablePlan], options: Options, findings: Findings, *, writes: bool
) -> None:
    """If the move `writes`, call this in its transaction, after the load."""
    for plan in plans:
        for rule in await _find_missing(session, source, plan, options):
            if rule.statement is None:
                _report_missing(plan, rule, findings)
            elif not writes:
                findings.add(Notice.RULE_CREATED, plan.name, None, f"the move would run: {rule.statement}")
            elif await _try(session, rule.statement):
                message = f"created in the target, so add it to your migrations: {rule.statement}"
                findings.add(Notice.RULE_CREATED, plan.name, None, message)
            else:
                _report_missing(plan, rule, findings)


async def _find_missing(session: Session, source: Source, plan: TablePlan, options: Options) -> list[MissingRule]:
    if plan.source.kind != "table":  # The key of a virtual table is not the user's rule.
        return []
    definition = read_definition(source, plan.source)
    target = await read_rules(session, plan.target)
    conditions = [check.expression for check in definition.checks]
    conditions += [index.condition for index in definition.indexes if index.unique and index.condition]
    translations = {}
    for tokens in conditions:
        sql = translate_exactly(tokens, definition, plan, target)
        if sql and (normal := await normal_form(session, plan.target, sql)):
            translations[tuple(tokens)] = Translation(sql, normal)
    triggers = [name for (name,) in source.query(_TRIGGERS, plan.name)]
    return list(RuleComparison(definition, triggers, plan, target, translations, options).missing_rules())


async def _try(session: Session, statement: str) -> bool:
    """The name may be taken, or a rounded value may violate the rule. Neither is a reason to refuse the rows."""
    await session.execute("SAVEPOINT rule")
    try:
        await session.execute(f"{statement}; RELEASE rule")
    except STATEMENT_ERRORS:
        await session.execute("ROLLBACK TO rule; RELEASE rule")
        return False
    return True


def _report_missing(plan: TablePlan, rule: MissingRule, findings: Findings) -> None:
    message = f"the target lacks {rule.description}"
    if rule.similar is not None:
        message += f", unless its {rule.similar} means the same"
    findings.add(Notice.NOT_IN_TARGET, plan.name, rule.column, message)
