"""Run the pending migrations on a restored copy, and measure what they do."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.migrations.allowances import ALLOW_ALL, Allowance, allow_advice
from matriarch.migrations.comparison.hints import read_hints
from matriarch.migrations.comparison.rows import ChangedRows, Differences, MovedValues
from matriarch.migrations.comparison.tables import open_comparison
from matriarch.migrations.deploy import (
    DEFAULT_TIMEOUTS,
    DeployProgress,
    ProgressCallback,
    ignore_progress,
)
from matriarch.migrations.drivers.base import Database, Lock, Timeouts
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.history import HISTORY_TABLES
from matriarch.migrations.plan import check_plan, pending_files, read_plan
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.runner import Failure, apply_migration
from matriarch.migrations.source import MigrationSource

__all__ = ["Loss", "Rehearsal", "RehearsedMigration", "check_rehearsal", "rehearse"]

# Without these, later writes silently store other data, or other roles see it.
_GUARD_DATA = ("Trigger", "Policy", "Default", "Rule")
_FAIL_ONLY_A_CHECK = ("Unique", "Overwritten")


@dataclass(frozen=True, slots=True)
class RehearsedMigration:
    name: str
    seconds: float
    lock: Lock | None = None  # the strongest on a table that existed before the migration
    losses: tuple[Loss, ...] = ()  # Each stops a deploy unless it is allowed.
    changed: tuple[ChangedRows, ...] = ()
    not_compared: tuple[str, ...] = ()  # tables whose rows cannot be read
    dropped: tuple[Loss, ...] = ()  # constraints, views, overwritten columns and other losses that stop no deploy
    moved: tuple[MovedValues, ...] = ()
    warnings: tuple[str, ...] = ()
    dropped_empty: tuple[Loss, ...] = ()  # tables and columns that were absent or empty when the copy was made

    @classmethod
    def of(cls, name: str, seconds: float, lock: Lock | None, found: Differences) -> RehearsedMigration:
        return cls(
            name,
            seconds,
            lock,
            losses=tuple(found.losses),
            changed=tuple(found.changed),
            not_compared=tuple(found.not_compared),
            dropped=tuple(found.dropped),
            moved=tuple(found.moved),
            warnings=tuple(found.warnings),
            dropped_empty=tuple(found.dropped_empty),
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

    def unallowed(self, allow_destructive: Collection[str], *, strict: bool = False) -> list[tuple[str, Loss]]:
        """Return the losses that are not allowed, each with its migration. `strict` is for `migrate check`."""
        return [
            (migration.name, loss)
            for migration in self.migrations
            for loss in (*migration.losses, *(x for x in migration.dropped if strict and x.kind in _FAIL_ONLY_A_CHECK))
            if not Allowance.of(migration.name, allow_destructive).covers(loss.object_name)
        ]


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
                outcome = await apply_migration(copy, file, table, allowance=ALLOW_ALL, observe_locks=True)
                if isinstance(outcome, Failure):
                    failure = outcome
                    break
                await copy.reset_session()
                differences = await comparison.compare(copy, read_hints(file.sql, copy.engine), outcome.losses)
                cascaded[file.name] = [loss for loss in outcome.side_effects if loss.kind != "Rows"]
                suspected = {f"{file.name}:{loss.object_name}" for loss in outcome.losses}
                suspected.update(() if outcome.atomic else plan.unallowed(file.name, ()))
                verified += sorted(
                    suspected - {file.name, *(f"{file.name}:{x.object_name}" for x in differences.losses)}
                )
                rehearsed.append(RehearsedMigration.of(file.name, outcome.seconds, outcome.lock, differences))
                progress(DeployProgress("Applied", file.name, len(rehearsed), len(pending), outcome.seconds))
            # A later migration may have restored what an earlier one lost. A failure may have closed the connection.
            remaining = await copy.read_side_effects() if failure is None else None
            for index, migration in enumerate(rehearsed):
                losses, dropped = map(comparison.unrepaired, (migration.losses, migration.dropped))
                named = {loss.object_name for loss in migration.dropped}
                for loss in cascaded[migration.name]:
                    if (remaining is None or loss in remaining) and loss.object_name not in named:
                        (losses if loss.kind in _GUARD_DATA else dropped).append(loss)
                rehearsed[index] = replace(migration, losses=tuple(losses), dropped=tuple(dropped))
            return Rehearsal(tuple(rehearsed), failure, tuple(verified))


def check_rehearsal(rehearsal: Rehearsal, allow_destructive: Collection[str] = (), *, strict: bool = False) -> None:
    """Raise Refused if a migration failed on the copy, or lost data there without being allowed to."""
    if (failure := rehearsal.failure) is not None:
        raise Refused(
            f"Migration {failure.migration} failed in the rehearsal. {failure.error}. Only the copy was affected, and "
            "nothing was deployed. Correct the migration or the data, and deploy again.",
            reason=MigrationReason.REHEARSAL_FAILED,
        )
    if refused := rehearsal.unallowed(allow_destructive, strict=strict):
        lost = "; ".join(f"{name} lost {loss.describe()}" for name, loss in refused)
        advice = allow_advice(f"{name}:{loss.object_name}" for name, loss in refused)
        raise Refused(f"In the rehearsal, {lost}. Nothing was deployed. {advice}", reason=MigrationReason.DESTRUCTIVE)
