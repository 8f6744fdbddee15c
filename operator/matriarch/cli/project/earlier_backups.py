"""Find the backups that a project's stores already have when `matriarch init` runs, as on a new machine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from matriarch.cli.settings import stores
from matriarch.cli.standalone.context import STORE_OUTAGE
from matriarch.cli.terminal import ago, printable
from matriarch.common.errors import MatriarchError
from matriarch.common.plural import counted
from matriarch.repository import catalog
from matriarch.repository.manifest import Manifest
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store


@dataclass(frozen=True, slots=True)
class EarlierBackups:
    store: str
    manifests: Sequence[Manifest]  # at least one

    @property
    def is_encrypted(self) -> bool:
        return any(manifest.body.encryption for manifest in self.manifests)


def read_earlier_backups(specs: Sequence[StoreSpec], *, must_respond: bool) -> list[EarlierBackups]:
    """Return the stores that have backups. Unless a store `must_respond`, the first backup reports its failure."""
    found = []
    for spec in specs:
        if spec.local is not None and not Path(spec.local.path).exists():
            continue
        try:
            manifests = catalog.read_catalog(open_store(spec, outage=STORE_OUTAGE)).manifests
        except MatriarchError:
            if must_respond:
                raise
            continue
        if manifests:
            found.append(EarlierBackups(stores.address(spec), manifests))
    return found


def describe_next_steps(earlier: Sequence[EarlierBackups], *, has_database: bool) -> str:
    lines = [""]
    for found in earlier:
        newest = max((manifest.body for manifest in found.manifests), key=lambda body: body.finished)
        lines.append(
            f"{found.store} already has {counted(len(found.manifests), 'backup')}. "
            f"The newest was taken {ago(newest.finished)}, and has {counted(newest.rows, 'row')}."
        )
    lines.append("No new backup was taken." if has_database else "The database does not exist yet.")
    lines += ["", "Run `matriarch restore` to bring back the newest backup."]
    if has_database:
        lines.append("If this database already has the current data, run `matriarch backup` instead.")
    return "\n".join(map(printable, lines))
