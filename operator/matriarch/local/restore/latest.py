"""Find the store and the method that give a database's newest data. All calls block."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime

from matriarch.backup.sqlite.pages.states import stream_end
from matriarch.common.errors import MatriarchError
from matriarch.decide.recovery.ranges import Range, choose_latest, passed_over
from matriarch.local.ranges import backup_ranges, stream_range
from matriarch.local.sources import Sources
from matriarch.repository.inventory import Inspector
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.spec import StoreSpec
from matriarch.settings.stores import address


def read_ranges(sources: Sources) -> list[Range]:
    """Return those of the logical backups and of SQLite's change sets. `archives.py` has those of a whole server."""
    _ = sources.among  # Its refusal is not that of one store.
    ranges: list[Range] = []
    for spec in sources.responding:
        try:
            for folder in sources.list_folders(spec):
                ranges += _read_folder(sources, address(spec), folder)
        except MatriarchError as error:
            if len(sources.responding) == 1:
                raise
            sources.warn(f"A store is skipped: {error}")
    return ranges


def _read_folder(sources: Sources, store_address: str, folder: StoreSpec) -> Iterator[Range]:
    store = sources.open_promptly(folder)
    index = ManifestIndex(store)
    inspector = Inspector(store, index, sources.keys)

    def own_backups() -> Iterator[Manifest]:
        return (each for each in index.walk() if each.body.kind == "logical" and sources.among(store, each))

    yield from backup_ranges(store_address, map(inspector.inspect, own_backups()), datetime.now(UTC))
    if (end := stream_end(store, own_backups())) is not None:
        yield stream_range(store_address, end)


def use_latest(sources: Sources, ranges: Sequence[Range]) -> Range | None:
    """Choose the store of the range that reaches furthest, and return that range.

    Without a usable one, choose the store of the newest backup, whose restore then fails with the reason.
    """
    if (chosen := choose_latest(ranges)) is None:
        sources.choose_store()
        return None
    sources.spec = next(spec for spec in sources.specs if address(spec) == chosen.store)
    for skipped in passed_over(ranges, chosen):
        # Among the backups of one store, the newest is not passed over: its restore is refused, or tried again.
        if (skipped.store, skipped.method) != (chosen.store, chosen.method):
            sources.warn(f"A backup in {skipped.store} is skipped, although it may have later writes. {skipped.defect}")
    if len(sources.specs) > 1:
        sources.note(f"reading from {chosen.store}")
    return chosen
