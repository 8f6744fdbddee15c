"""Repeat the failed drills of a server's base backups, which nothing else would ever choose again."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from matriarch.backup.postgresql.continuous.window import has_archive
from matriarch.backup.postgresql.drill import run as engine
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import MatriarchError
from matriarch.common.stalls import MAX_RUN_SECONDS
from matriarch.decide.backup.failed_checks import Depth
from matriarch.jobs.drill_spec import DrillTask
from matriarch.jobs.spec import JobSpec
from matriarch.local.sources import Sources
from matriarch.repository import catalog
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.generations import list_generations
from matriarch.repository.inventory import Inspector
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.spec import ClusterIdentity, StoreSpec
from matriarch.repository.stored_backup import DefectKind


@dataclass(frozen=True, slots=True)
class _FailedBase:
    folder: StoreSpec
    name: str
    depth: Depth
    keys: tuple[Kek, ...] = field(repr=False)


async def repeat_failed_drills(sources: Sources, scratch: Path, clock: engine.Clock) -> None:
    """A drill that passes clears the record. Stop at the first that fails again, since each takes a whole restore."""
    for spec in await in_thread(lambda: sources.responding):
        try:
            bases = await in_thread(lambda: list(_failed_bases(sources, spec)))  # noqa: B023 - awaited at once
        except MatriarchError:  # The drill itself reports a store that does not respond.
            continue
        for base in bases:
            try:
                await _drill(sources, base, scratch, clock)
            except MatriarchError as error:
                sources.stop.check()
                sources.warn(f"{base.name} failed an earlier drill, and has not passed now. {error}")
                break
            sources.note(f"{base.name} failed an earlier drill, but has passed now, and counts as good again")


def _failed_bases(sources: Sources, spec: StoreSpec) -> Iterator[_FailedBase]:
    for folder in list_generations(spec, sources.open_promptly(spec)):
        store = sources.open_promptly(folder)
        if not any(store.list(catalog.CHECKS)) or not has_archive(store):
            continue
        index = ManifestIndex(store)
        for manifest in index.walk():
            body = manifest.body
            if body.physical is None or body.origin.cluster is not None:
                continue
            keys = () if body.encryption is None and not sources.encrypts else sources.keys
            backup = Inspector(store, index, keys).inspect(manifest)
            failure = backup.failure
            if failure is None or not failure.depth.includes(Depth.DRILL):
                continue
            if backup.opens and backup.is_good_except(DefectKind.FAILED_CHECK):
                yield _FailedBase(folder, body.name, failure.depth, keys)


async def _drill(sources: Sources, base: _FailedBase, scratch: Path, clock: engine.Clock) -> None:
    task = DrillTask(
        backup=base.name,
        method="physical",
        folder=str(scratch),
        amcheck="heapallindexed" if base.depth is Depth.HEAPALLINDEXED else "structure",
        timeout=MAX_RUN_SECONDS,
        allow_unencrypted=not base.keys,
    )
    spec = JobSpec(task="drill", cluster=ClusterIdentity(namespace="", name="", uid=""), store=base.folder, drill=task)
    try:
        await engine.drill(spec, task, sources.open_folder(base.folder), base.keys, clock, sources.stop)
    finally:  # The times and warnings that the command reports are those of its own drill.
        clock.settle()
        clock.spent.clear()
        clock.warnings.clear()
