"""Keep the backup of an empty database from hiding a project's earlier backups, as on a new machine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from matriarch.cli import terminal
from matriarch.common.console import ago, printable
from matriarch.common.errors import MatriarchError
from matriarch.common.plural import counted
from matriarch.local.ownership.backups import own_backups, subject_of
from matriarch.local.ownership.folder import identify
from matriarch.local.stores import STORE_OUTAGE
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.history import History
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import NEIGHBORS
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.settings import stores
from matriarch.settings.project import DatabaseChoice


@dataclass(frozen=True, slots=True)
class EarlierBackups:
    store: str
    manifests: Sequence[Manifest]  # newest first
    is_own: bool  # Otherwise, the store has only backups of other databases.
    is_shared: bool  # Those are other applications', beside which this database can be backed up.

    @property
    def is_encrypted(self) -> bool:
        return any(manifest.body.encryption for manifest in self.manifests[:NEIGHBORS])


def read_earlier_backups(
    specs: Sequence[StoreSpec], database: DatabaseChoice, keys: tuple[Kek, ...], *, must_respond: bool
) -> list[EarlierBackups]:
    """Return the stores that have backups. Unless a store `must_respond`, its failure is left to later steps."""
    earlier = []
    for spec in specs:
        if spec.local is not None and not Path(spec.local.path).exists():
            continue
        try:
            earlier.append(_read_store(spec, database, keys))
        except MatriarchError:
            if must_respond:
                raise
    return [backups for backups in earlier if backups.manifests]


def _read_store(spec: StoreSpec, database: DatabaseChoice, keys: tuple[Kek, ...]) -> EarlierBackups:
    history = list(History([spec], cache(partial(open_store, outage=STORE_OUTAGE))))
    own = own_backups(subject_of(database.url, database.names), keys)
    own.learn(history)
    if manifests := [manifest for store, manifest in history if own.includes(store, manifest)]:
        return EarlierBackups(stores.address(spec), manifests, is_own=True, is_shared=False)
    manifests = [manifest for _, manifest in history]
    is_shared = False
    if history and all(own.is_unrelated(*located) for located in history):
        # On another server, this may be the same application under a new name.
        system = terminal.run(identify(database.url)).system_identifier
        is_shared = any(manifest.body.origin.system_identifier == system for manifest in manifests)
    return EarlierBackups(stores.address(spec), manifests, is_own=False, is_shared=is_shared)


def describe_next_steps(earlier: Sequence[EarlierBackups], *, has_database: bool) -> str:
    lines = [""]
    for backups in earlier:
        newest = max((manifest.body for manifest in backups.manifests), key=lambda body: body.finished)
        # A physical backup does not count its rows.
        content = f"has {counted(newest.rows, 'row')}" if newest.kind == "logical" else "is a physical backup"
        lines.append(
            f"{backups.store} already has {counted(len(backups.manifests), 'backup')}. "
            f"The newest was taken {ago(newest.finished)}, and {content}."
        )
    lines.append("No new backup was taken." if has_database else "The database does not exist yet.")
    if not any(backups.is_own for backups in earlier):
        lines += [
            "",
            "These backups are of another database. If this one should get its data, run `matriarch restore`.",
            "If this one has its own data, run `matriarch backup --same-database` once, or set another BACKUP_STORE.",
        ]
        return "\n".join(map(printable, lines))
    if has_database:
        lines += [
            "",
            "If this database has the current data, run `matriarch backup`.",
            "If it lacks data, `matriarch restore` replaces it with the newest backup.",
        ]
    else:
        lines += ["", "Run `matriarch restore` to bring back the newest backup."]
    return "\n".join(map(printable, lines))
