"""Apply one migration, and keep its history row true.

Each step commits together with the history row. An atomic migration therefore either has a finished row or has left
nothing behind, even if the client is killed or the server fails over. The row of any other migration records how far it
got.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Literal

from matriarch.common.errors import MatriarchError
from matriarch.migrations.allowances import Allowance
from matriarch.migrations.drivers.base import Database, JudgesResult, Lock, StepError, StepResult
from matriarch.migrations.guards.losses import Loss, side_effect_warning
from matriarch.migrations.guards.protections import PROTECTIONS
from matriarch.migrations.history import ROLLED_BACK, HistoryRow, new_row, now
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import MigrationFile
from matriarch.migrations.statements import Statement, split_statements
from matriarch.migrations.steps import StatementGroup, is_atomic, may_leave_transaction, plan_steps

Outcome = Literal["RolledBack", "Partial", "Unknown"]

_CASCADED = (
    "It ran with foreign keys on, because it would otherwise have left orphans. State the setting with "
    "`PRAGMA foreign_keys` in the file, or with `_fk` in the URL."
)


@dataclass(frozen=True, slots=True)
class AppliedMigration:
    name: str
    seconds: float
    atomic: bool = True
    lock: Lock | None = None  # the strongest, if locks were observed
    warnings: tuple[str, ...] = ()
    side_effects: tuple[Loss, ...] = ()
    losses: tuple[Loss, ...] = ()  # those that it was allowed


@dataclass(frozen=True, slots=True)
class Failure:
    migration: str
    reason: str
    outcome: Outcome
    error: str  # the cause alone, with the database's own message
    message: str  # the cause, and what the migration left behind
    needs_resolve: bool  # False if the history needs no repair, so that the deploy can simply be repeated
    line: int | None = None
    unallowed: tuple[str, ...] = ()  # the entries that would allow its losses


async def apply_migration(
    database: Database,
    file: MigrationFile,
    table: str,
    *,
    allowance: Allowance,
    suspected: Sequence[str] = (),
    later_files: Sequence[MigrationFile] = (),
    observe_locks: bool = False,
    separately: bool = False,
) -> AppliedMigration | Failure:
    """Run the file and record it in the history table. The caller holds the deploy lock.

    `suspected` has the allowances that its text would need. They count only if the file turns out not to be atomic.
    """
    retry = partial(
        apply_migration,
        database,
        table=table,
        allowance=allowance,
        suspected=suspected,
        later_files=later_files,
        observe_locks=observe_locks,
    )
    row = new_row(file)
    started = time.monotonic()
    results = []
    try:
        await database.reset_session()
        earlier_effects = await database.read_side_effects()
        procedures = await database.read_procedures() if "call" in file.sql.lower() else ()
        steps = plan_steps(file, database.engine, separately=separately, procedures=procedures)
        if suspected and not is_atomic(steps):
            refusal = StepError(MigrationReason.DESTRUCTIVE, "It drops data, and cannot run in one transaction")
            return replace(describe_failure(file.name, [StatementGroup(())], 0, refusal), unallowed=tuple(suspected))
        if not steps[0].transactional:
            await database.save_history(table, [_row_before(row, steps, 0)])
    except MatriarchError as error:
        message = f"{error} The migration was not started."
        return Failure(file.name, getattr(error, "reason", ""), "RolledBack", str(error), message, needs_resolve=False)

    def statements_from(index: int) -> Iterator[Statement]:
        for step in steps[index:]:
            yield from step.statements

    def later_statements() -> Iterator[Statement]:
        for later in later_files:
            yield from split_statements(later.sql, database.engine)

    async def run_step(index: int) -> StepResult:
        later = partial(statements_from, index + 1)
        step = replace(steps[index], allowance=allowance, later=later, later_files=later_statements)
        make_row = partial(_row_before, row, steps, index + 1)
        try:
            return await database.run_step(step, table, make_row, observe_locks=observe_locks)
        except StepError as error:
            # Outside a transaction, a cluster with members could apply an unknown statement to only one of them.
            needs_guards = suspected or isinstance(database, JudgesResult)
            if needs_guards or not (error.refuses_transaction and may_leave_transaction(file, step)):
                raise
        steps[index] = replace(step, transactional=False)
        # An empty step records that the statement may have been applied, in case the deploy is killed.
        await database.run_step(StatementGroup(()), table, partial(_row_before, row, steps, index), observe_locks=False)
        return await run_step(index)

    for index in range(len(steps)):
        try:
            results.append(await run_step(index))
        except StepError as error:
            if error.needs_commits and index == 0 and steps[0].transactional and not separately:
                return await retry(file, separately=True)
            if error.needs_cascades and index == 0 and file.may_cascade:
                outcome = await retry(replace(file, foreign_keys="deferred", may_cascade=False))
                if isinstance(outcome, Failure):
                    return outcome
                return replace(outcome, warnings=(_CASCADED, *outcome.warnings))
            failure = describe_failure(file.name, steps, index, error)
            if failure.needs_resolve or not steps[0].transactional:
                ended = replace(row, logs=failure.message, rolled_back_at=None if failure.needs_resolve else now())
                with contextlib.suppress(MatriarchError):  # The row then stays as the last step left it.
                    await database.reset_session()
                    await database.save_history(table, [ended])
            return failure

    strongest = max((result.lock for result in results if result.lock), key=Lock.strength, default=None)
    warnings = [warning for result in results for warning in result.warnings]
    effects: tuple[Loss, ...] = ()
    try:
        effects = tuple(loss for loss in await database.read_side_effects() if loss not in earlier_effects)
    except MatriarchError as error:  # The migration is committed, so this must not fail it.
        warnings.append(f"What CASCADE dropped is unknown. {error}")
    losses = tuple(dict.fromkeys(loss for result in results for loss in result.losses))
    # A protection that is missing without being a loss is created again by a later file.
    warnings += [side_effect_warning(loss) for loss in effects if loss.kind not in PROTECTIONS or loss in losses]
    seconds = round(time.monotonic() - started, 3)
    return AppliedMigration(
        name=file.name,
        seconds=seconds,
        atomic=is_atomic(steps),
        lock=strongest,
        warnings=tuple(warnings),
        side_effects=effects,
        losses=losses,
    )


def _row_before(row: HistoryRow, steps: Sequence[StatementGroup], index: int) -> HistoryRow:
    """Return the history row for the time when all steps before `index` have committed."""
    if index == len(steps):
        return replace(row, finished_at=now(), applied_steps_count=1)
    step = steps[index]
    progress = f"The statements before line {step.line} were applied. " if index else ""
    rest = "The rest was not." if step.transactional else f"The statement at line {step.line} may have been applied."
    return replace(row, logs=f"The migration is still running or was interrupted. {progress}{rest}")


def describe_failure(name: str, steps: Sequence[StatementGroup], index: int, error: StepError) -> Failure:
    """Say what remains of a migration whose step `index` failed. Pure."""
    step = steps[index]
    earlier = f"The statements before line {step.line} were applied. " if index else ""
    outcome: Outcome
    if error.uncertain and is_atomic(steps):
        outcome = "Unknown"
        remains = "It was either applied completely or not at all. The history shows which."
    elif error.uncertain:
        outcome = "Unknown"
        remains = f"{earlier}It is unknown whether the step at line {step.line} was applied."
    elif error.has_run and not step.transactional:
        outcome = "Partial"
        remains = f"{earlier}The failed statement ran outside a transaction and may have left changes behind."
    elif index:
        outcome = "Partial"
        remains = f"{earlier}The rest was not."
    else:
        outcome = "RolledBack"
        remains = ROLLED_BACK
    # A timeout or a lost connection is no fault of the file. If nothing remains, the migration stays pending.
    clean = outcome == "RolledBack" or is_atomic(steps)
    needs_resolve = error.reason == MigrationReason.FAILED or not clean
    cause = {
        MigrationReason.CONNECTION_LOST: "The connection was lost: ",
        MigrationReason.LOCK_TIMEOUT: "It did not get a lock: ",
        MigrationReason.STATEMENT_TIMEOUT: "A statement timed out or was cancelled: ",
    }.get(error.reason, "")
    place = f"Line {error.line}: " if error.line else ""
    text = f"{place}{cause}{error.message.rstrip('.')}"
    unallowed = tuple(f"{name}:{loss.object_name}" for loss in error.losses)
    return Failure(
        migration=name,
        reason=error.reason,
        outcome=outcome,
        error=text,
        message=f"{text}. {remains}",
        needs_resolve=needs_resolve,
        line=error.line,
        unallowed=unallowed,
    )
