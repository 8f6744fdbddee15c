"""Run the pending migrations on a restored copy, and measure what they do."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from pathlib import Path

from matriarch.common.errors import NextStep, Refused
from matriarch.migrations.allowances import ALLOW_ALL, Allowance
from matriarch.migrations.comparison.hints import read_hints
from matriarch.migrations.comparison.rows import ChangedRows, Differences, MovedValues
from matriarch.migrations.comparison.tables import Comparison, open_comparison
from matriarch.migrations.deploy import (
    DEFAULT_TIMEOUTS,
    DeployProgress,
    ProgressCallback,
    ignore_progress,
)
from matriarch.migrations.drivers.base import Database, Lock, Timeouts
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.guards.protections import PROTECTIONS, ROW_FILTERS, restore_advice
from matriarch.migrations.history import HISTORY_TABLES
from matriarch.migrations.next_steps import allow_step, declare_extension
from matriarch.migrations.plan import Plan, check_plan, pending_files, read_plan
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.runner import AppliedMigration, Failure, apply_migration
from matriarch.migrations.source import MigrationSource
from matriarch.migrations.source.model import MigrationFile
from matriarch.migrations.statements import split_statements
from matriarch.sql import tokens

__all__ = ["Loss", "Rehearsal", "RehearsedMigration", "check_rehearsal", "rehearse"]


@dataclass(frozen=True, slots=True)
class RehearsedMigration:
    name: str
    seconds: float
    lock: Lock | None = None  # the strongest on a table that existed before the migration
    losses: tuple[Loss, ...] = ()  # Each stops a deploy unless it is allowed.
    changed: tuple[ChangedRows, ...] = ()
    not_compared: tuple[str, ...] = ()  # tables whose rows cannot be read
    dropped: tuple[Loss, ...] = ()  # unique indexes, constraints, views and other losses that stop no deploy
    moved: tuple[MovedValues, ...] = ()
    warnings: tuple[str, ...] = ()
    dropped_empty: tuple[Loss, ...] = ()  # tables and columns that were absent or empty when the copy was made

    @classmethod
    def of(cls, name: str, seconds: float, lock: Lock | None, differences: Differences) -> RehearsedMigration:
        return cls(
            name,
            seconds,
            lock,
            losses=tuple(differences.losses),
            changed=tuple(differences.changed),
            not_compared=tuple(differences.not_compared),
            dropped=tuple(differences.dropped),
            moved=tuple(differences.moved),
            warnings=tuple(differences.warnings),
            dropped_empty=tuple(differences.dropped_empty),
        )

    def describe_lost(self) -> list[str]:
        return [loss.describe() for loss in (*self.losses, *self.dropped)]

    def describe_changed(self) -> list[str]:
        return [rows.describe() for rows in self.changed] + [values.describe() for values in self.moved]


@dataclass(frozen=True, slots=True)
class Rehearsal:
    migrations: tuple[RehearsedMigration, ...]  # those that succeeded
    failure: Failure | None = None
    # Allowances for what the deploy's own checks, which compare no values, would mistake for a loss.
    verified: tuple[str, ...] = ()
    allowed_in_files: tuple[str, ...] | None = None  # None for another tool's command, which has no files

    def unallowed(self, allow_destructive: Collection[str]) -> list[tuple[str, Loss]]:
        """Return the losses that are not allowed, each with its migration."""
        allowed = {*allow_destructive, *(self.allowed_in_files or ())}
        refused: list[tuple[str, Loss]] = []
        for migration in self.migrations:
            allowance = Allowance.of(migration.name, allowed)
            refused += [(migration.name, loss) for loss in migration.losses if not allowance.covers(loss.object_name)]
        return refused


async def rehearse(
    copy: Database,
    source: MigrationSource,
    *,
    timeouts: Timeouts = DEFAULT_TIMEOUTS,
    progress: ProgressCallback = ignore_progress,
    scratch: Path | None = None,
    original_url: str | None = None,
) -> Rehearsal:
    """Apply the pending migrations to the copy, including destructive ones. A failed migration is part of the result.

    Raises MatriarchError if the copy cannot be used, or its history does not allow a deploy.
    """
    table = HISTORY_TABLES[source.tool]
    rehearsed: list[RehearsedMigration] = []
    async with copy.deploy_lock(timeouts, lambda: None):
        plan = await read_plan(copy, source)
        pending = set(plan.pending)
        check_plan(plan, pending, allow_missing=True)
        await copy.create_history(table)
        await copy.watch_existing_data()
        failure = None
        verified: list[str] = []
        cascaded: dict[str, list[Loss]] = {}
        with open_comparison(scratch, original_url) as comparison:
            await comparison.start(copy)
            for file in await pending_files(copy, source, plan):
                progress(DeployProgress("Applying", file.name, len(rehearsed), len(pending)))
                confined = _without_tablespace_locations(file) if copy.engine == "postgresql" else file
                outcome = await apply_migration(copy, confined, table, allowance=ALLOW_ALL, observe_locks=True)
                if isinstance(outcome, Failure):
                    failure = outcome
                    break
                await copy.reset_session()
                differences = await comparison.compare(copy, read_hints(file.sql, copy.engine), outcome.losses)
                cascaded[file.name] = _cascaded(outcome)
                verified += _disproved_losses(file.name, outcome, plan, differences)
                rehearsed.append(RehearsedMigration.of(file.name, outcome.seconds, outcome.lock, differences))
                progress(DeployProgress("Applied", file.name, len(rehearsed), len(pending), outcome.seconds))

            # A later migration may have restored what an earlier one lost. A failure may have closed the connection.
            remaining = await copy.read_side_effects() if failure is None else None
            migrations = tuple(
                _with_final_losses(migration, comparison, cascaded[migration.name], remaining)
                for migration in rehearsed
            )
            lost = {f"{migration.name}:{loss.object_name}" for migration in migrations for loss in migration.losses}
            lossless = tuple(entry for entry in verified if entry not in lost)
            return Rehearsal(migrations, failure, lossless, plan.allowed_in_files)


def _without_tablespace_locations(file: MigrationFile) -> MigrationFile:
    """An empty location puts the tablespace inside the copy. The real one is for the live server's files."""
    if "tablespace" not in file.sql.lower():
        return file
    sql = file.sql
    for statement in split_statements(file.sql, "postgresql"):
        if statement.match("CREATE TABLESPACE "):
            # The location is the statement's first string.
            strings = (token for token in tokens.scan(statement.text, "postgresql") if token[0] == "string")
            if (location := next(strings, None)) is not None:
                _, begin, end = location
                sql = sql.replace(statement.text, f"{statement.text[:begin]}''{statement.text[end:]}")
    return replace(file, up_sql=sql)


def _cascaded(outcome: AppliedMigration) -> list[Loss]:
    """Return what CASCADE or a rebuild has dropped, except the row filters that the same file has restored."""
    restored = {loss for loss in outcome.losses if loss.kind in ROW_FILTERS and loss not in outcome.side_effects}
    protections = [loss for loss in outcome.losses if loss.kind in PROTECTIONS and loss not in restored]
    return protections + [loss for loss in outcome.side_effects if loss.kind not in ("Rows", *PROTECTIONS)]


def _disproved_losses(name: str, outcome: AppliedMigration, plan: Plan, differences: Differences) -> list[str]:
    """Return the allowances for suspected losses that the comparison of the values has not confirmed."""
    suspected = {f"{name}:{loss.object_name}" for loss in outcome.losses}
    if not outcome.atomic:
        suspected.update(plan.unallowed(name, ()))
    suspected.discard(name)  # This would allow every loss of the migration.
    confirmed = {f"{name}:{loss.object_name}" for loss in differences.losses}
    return sorted(suspected - confirmed)


def _with_final_losses(
    migration: RehearsedMigration, comparison: Comparison, cascaded: list[Loss], still_missing: Collection[Loss] | None
) -> RehearsedMigration:
    """Add the side effects that were not restored later. `still_missing` is None if that is unknown."""
    losses = comparison.unrepaired(migration.losses)
    dropped = comparison.unrepaired(migration.dropped)
    reported = {loss.object_name for loss in migration.dropped}
    for loss in cascaded:
        is_restored = still_missing is not None and loss not in still_missing
        if is_restored and loss.kind not in ROW_FILTERS:
            continue
        if loss.kind in PROTECTIONS:
            losses.append(loss)
        elif loss.object_name not in reported:
            dropped.append(loss)
    return replace(migration, losses=tuple(losses), dropped=tuple(dropped))


def check_rehearsal(rehearsal: Rehearsal, allow_destructive: Collection[str] = ()) -> None:
    """Raise Refused if a migration failed on the copy, or lost data there without being allowed to.

    A check and a deploy both call this, so that they give the same verdict on the same data.
    """
    if (failure := rehearsal.failure) is not None:
        advice = "Correct the migration or the data, and deploy again."
        if "in a read-only transaction" in failure.error or "has no handler" in failure.error:
            advice = "A rehearsal may not change a foreign server."
        raise Refused(
            f"Migration {failure.migration} failed in the rehearsal. {failure.error}. Only the copy was affected, and "
            f"nothing was deployed.",
            reason=MigrationReason.REHEARSAL_FAILED,
            next_step=NextStep(command=advice, resource=declare_extension(failure.error) or advice),
        )
    if refused := rehearsal.unallowed(allow_destructive):
        lost = "; ".join(f"{name} lost {loss.describe()}" for name, loss in refused)
        lost += restore_advice(loss for _, loss in refused)
        entries = [f"{name}:{loss.object_name}" for name, loss in refused]
        step = allow_step(entries, has_files=rehearsal.allowed_in_files is not None)
        message = f"In the rehearsal, {lost}. Nothing was deployed."
        raise Refused(message, reason=MigrationReason.DESTRUCTIVE, next_step=step)
