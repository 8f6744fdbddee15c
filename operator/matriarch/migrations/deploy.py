"""Deploy the pending migrations."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, replace
from typing import Literal

from matriarch.common.errors import NO_STEP, MatriarchError, NextStep
from matriarch.migrations.allowances import Allowance
from matriarch.migrations.drivers.base import Database, JudgesResult, Timeouts
from matriarch.migrations.history import HISTORY_TABLES
from matriarch.migrations.next_steps import allow_step, resolve_step
from matriarch.migrations.plan import Plan, check_plan, pending_files, read_plan
from matriarch.migrations.resolve import record_corrections
from matriarch.migrations.runner import AppliedMigration, Failure, apply_migration
from matriarch.migrations.source import MigrationSource

DEFAULT_TIMEOUTS = Timeouts()


@dataclass(frozen=True, slots=True)
class DeployProgress:
    step: Literal["Waiting", "Applying", "Applied"]  # Waiting: another deploy holds the lock
    migration: str = ""
    done: int = 0
    total: int = 0
    seconds: float = 0.0  # the duration of an applied migration
    warnings: tuple[str, ...] = ()  # about an applied migration


ProgressCallback = Callable[[DeployProgress], None]


@dataclass(frozen=True, slots=True)
class DeployResult:
    plan: Plan  # as it was before the deploy
    applied: tuple[AppliedMigration, ...] = ()
    invalid_indexes: tuple[str, ...] = ()
    failure: Failure | None = None


class DeployFailed(MatriarchError):  # noqa: N818 - named after the outcome
    """A migration started and did not finish. `result` says what was applied."""

    def __init__(self, result: DeployResult, failure: Failure) -> None:
        earlier = f" Applied before it: {len(result.applied)} of {len(result.plan.pending)} pending migrations."
        super().__init__(f"Migration {failure.migration} failed. {failure.message}{earlier}")
        self.next_step = allow_step(failure.unallowed) if failure.unallowed else NO_STEP
        if failure.needs_resolve:
            self.next_step += resolve_step(failure.error, is_rolled_back=failure.outcome == "RolledBack")
        elif not failure.unallowed:
            self.next_step = NextStep(command="Deploy again.")
        self.reason = failure.reason
        self.result = result
        self.failure = failure


def ignore_progress(progress: DeployProgress) -> None:
    """The default progress callback."""


async def deploy(
    database: Database,
    source: MigrationSource,
    *,
    allow_destructive: Collection[str] = (),
    allow_missing: bool = False,
    timeouts: Timeouts = DEFAULT_TIMEOUTS,
    progress: ProgressCallback = ignore_progress,
    on_plan: Callable[[Plan], None] | None = None,
    before_changes: Callable[[Plan], Awaitable[Collection[str] | None]] | None = None,
    may_rehearse: bool = False,
) -> DeployResult:
    """Apply the pending migrations in order.

    `on_plan` receives the plan before it is checked. `before_changes` runs under the deploy lock if the plan is
    accepted and something is pending, and stops the deploy if it raises. If it `may_rehearse`, nothing is refused
    as destructive before it, and it returns `Rehearsal.verified`.

    Raises DeployFailed. Any other MatriarchError means that no migration has started, or that all were applied and
    their result was refused (see JudgesResult).
    """
    source.check_engine(database.engine)
    table = HISTORY_TABLES[source.tool]
    async with database.deploy_lock(timeouts, lambda: progress(DeployProgress("Waiting"))):
        plan = await read_plan(database, source)
        if on_plan is not None:
            on_plan(plan)
        allowed = plan.pending if may_rehearse else allow_destructive
        check_plan(plan, allowed, allow_missing=allow_missing)
        await record_corrections(database, source)
        pending = set(plan.pending)
        if not pending:
            if isinstance(database, JudgesResult):
                await database.start_deploy(())
                await database.finish_deploy()
            return DeployResult(plan, invalid_indexes=plan.invalid_indexes)
        if before_changes is not None:
            allow_destructive = {*allow_destructive, *(await before_changes(plan) or ())}
        check_plan(plan, allow_destructive, allow_missing=allow_missing)
        files = await pending_files(database, source, plan)
        if isinstance(database, JudgesResult):
            await database.start_deploy(files)
        await database.create_history(table)
        # The drivers of multi-primary and sharded clusters also change tables that no file names.
        await database.watch_existing_data(None if isinstance(database, JudgesResult) else files)
        applied: list[AppliedMigration] = []
        failure = None
        for file in files:
            progress(DeployProgress("Applying", file.name, len(applied), len(pending)))
            allowance = Allowance.of(file.name, plan.allowed(allow_destructive))
            suspected = plan.unallowed(file.name, allow_destructive)
            outcome = await apply_migration(
                database, file, table, allowance=allowance, suspected=suspected, later_files=files[len(applied) + 1 :]
            )
            if isinstance(outcome, Failure):
                failure = outcome
                break
            applied.append(outcome)
            progress(
                DeployProgress("Applied", file.name, len(applied), len(pending), outcome.seconds, outcome.warnings)
            )
        result = DeployResult(plan, tuple(applied), plan.invalid_indexes, failure)
        with contextlib.suppress(MatriarchError):  # A lost connection must not hide what was applied.
            await database.reset_session()
            result = replace(result, invalid_indexes=await database.invalid_indexes())
        if failure is None and isinstance(database, JudgesResult):
            await database.finish_deploy()
    if failure is not None:
        raise DeployFailed(result, failure)
    return result
