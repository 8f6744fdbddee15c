"""Keep the backup of an empty database from hiding a project's earlier backups, as on a new machine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from matriarch.cli.settings import stores
from matriarch.cli.standalone.context import STORE_OUTAGE
from matriarch.cli.terminal import ago, printable, warn
from matriarch.common.errors import MatriarchError
from matriarch.common.plural import counted
from matriarch.repository import generations
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store


@dataclass(frozen=True, slots=True)
class EarlierBackups:
    store: str
    count: int
    manifests: Sequence[Manifest]  # the recent ones

    @property
    def is_encrypted(self) -> bool:
        return any(manifest.body.encryption for manifest in self.manifests)


def read_earlier_backups(specs: Sequence[StoreSpec], *, must_respond: bool) -> list[EarlierBackups]:
    """Return the stores that have backups. Unless a store `must_respond`, its failure is left to later steps."""
    earlier = []
    for spec in specs:
        if spec.local is not None and not Path(spec.local.path).exists():
            continue
        try:
            earlier.append(_read_store(spec))
        except MatriarchError:
            if must_respond:
                raise
    return [backups for backups in earlier if backups.manifests]


def _read_store(spec: StoreSpec) -> EarlierBackups:
    root = open_store(spec, outage=STORE_OUTAGE)
    later = [open_store(spec.below(name), outage=STORE_OUTAGE) for name in generations.later_folders(root)]
    count = 0
    manifests: list[Manifest] = []
    for store in (root, *later):
        index = ManifestIndex(store)
        count += len(index.keys)
        manifests += index.recent()
    return EarlierBackups(stores.address(spec), count, manifests)


def warn_if_newest_has_shrunk(specs: Sequence[StoreSpec]) -> None:
    """A newly migrated database has a few rows too, so compare sizes. The rows may have been deleted on purpose."""
    earlier = read_earlier_backups(specs, must_respond=False)
    bodies = [manifest.body for backups in earlier for manifest in backups.manifests if manifest.body.kind == "logical"]
    bodies.sort(key=lambda body: body.finished, reverse=True)
    if larger := next((body for body in bodies if body.rows > 2 * bodies[0].rows), None):
        warn(
            f"The newest backup has only {counted(bodies[0].rows, 'row')}, and one from {ago(larger.finished)} has "
            f"{counted(larger.rows, 'row')}. To restore that one, add --backup {larger.name}."
        )


def describe_next_steps(earlier: Sequence[EarlierBackups], *, has_database: bool) -> str:
    lines = [""]
    for backups in earlier:
        newest = max((manifest.body for manifest in backups.manifests), key=lambda body: body.finished)
        lines.append(
            f"{backups.store} already has {counted(backups.count, 'backup')}. "
            f"The newest was taken {ago(newest.finished)}, and has {counted(newest.rows, 'row')}."
        )
    lines.append("No new backup was taken." if has_database else "The database does not exist yet.")
    lines += ["", "Run `matriarch restore` to bring back the newest backup."]
    if has_database:
        lines.append("If this database already has the current data, run `matriarch backup` instead.")
    return "\n".join(map(printable, lines))
