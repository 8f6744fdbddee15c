"""Find or start the generation of a store that belongs to one database. See `repository/generations.py`.

A database keeps its folder when another one gets a later generation. A copy can therefore neither stop the original's
backups nor expire them.
"""

from __future__ import annotations

import contextlib
import os
import re
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from matriarch.backup.sqlite import identity as sqlite_identity
from matriarch.common.cancellation import in_thread
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.folder_owner import write_file
from matriarch.common.reasons import Reason
from matriarch.local.saved_key import require_saved_key
from matriarch.repository import catalog, generations, ownership
from matriarch.repository.catalog import BackupFilter
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.generations import OpenStore
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.names import timestamp
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.settings.home import PRIVATE_FOLDER
from matriarch.settings.project import Project, make_private_folder

_IN_CLUSTER_FOLDER = re.compile(r"(.+?-[0-9]+)/(?:owner\.json|keys/|logical/|manifests/)")
_SEARCHED_OBJECTS = 1000  # one request, however large the bucket is
_RESTORED_FILE = PRIVATE_FOLDER / "restored-file"
"""Holds the path of a SQLite file that was restored from the backup of another path."""


@dataclass(frozen=True, slots=True)
class BackupWriter:
    """A database, as a store identifies it."""

    system_identifier: str
    file: Path | None = None
    is_restored_file: bool = False


async def identify(url: str) -> BackupWriter:
    """Raises MatriarchError if the PostgreSQL server does not respond. The database itself may be missing."""
    if is_sqlite_url(url):
        path = sqlite_path(url)
        return BackupWriter(ownership.sqlite_identifier(None), path, is_restored_file(path))
    from matriarch.local.server_facts import server_facts

    return BackupWriter((await server_facts(url)).system_identifier)


def record_restored_file(project: Project, path: Path) -> None:
    """Keep the file from being taken for the moved original, which may be in use on another machine. Raises OSError."""
    make_private_folder(project.root / PRIVATE_FOLDER)
    write_file(project.root / _RESTORED_FILE, os.fsencode(path.resolve()))


def is_restored_file(path: Path) -> bool:
    try:
        return (Project.find().root / _RESTORED_FILE).read_bytes() == os.fsencode(path.resolve())
    except OSError:
        return False


def find_own_folder(spec: StoreSpec, open_folder: OpenStore, writer: BackupWriter) -> StoreSpec | None:
    """Return the generation that the database's next backup goes to, or None if all belong to others."""
    folders = generations.list_generations(spec, open_folder(spec))
    candidates = []
    for folder in folders:
        store = open_folder(folder)
        if (owner := ownership.read_owner(store)) is None:
            if folder == folders[0]:
                candidates.append(folder)
        elif owner.system_identifier == writer.system_identifier:
            if writer.file is None:
                return folder
            previous = sqlite_identity.previous_backups(store, writer.file)
            if previous and sqlite_identity.has_same_path(previous[0], writer.file):
                return folder
            if not previous or not writer.is_restored_file:  # The backup checks whether the file was moved.
                candidates.append(folder)
    return next(iter(candidates), None)


async def folder_for_backup(
    spec: StoreSpec,
    open_folder: OpenStore,
    url: str,
    *,
    may_start: bool = False,
    has_data: bool = False,
    keys: tuple[Kek, ...] = (),
) -> StoreSpec:
    """Return the database's generation. Without `may_start`, raises Refused (PrefixOwnedByAnother) if it has none.

    `has_data` means that a restore or a move has just filled the database, so the error suggests no restore. A
    caller that is about to write gives the `keys` with which it encrypts, and may get Refused (KeyNotSaved).
    """
    root = open_folder(spec)
    await in_thread(root.check)
    await in_thread(lambda: require_saved_key(spec, open_folder, keys))
    writer = await identify(url)

    def find_or_start() -> StoreSpec:
        owner = ownership.read_owner(root)
        if owner is None:
            for path, cluster in _clusters_below(spec, open_folder).items():
                # NAMESPACE/CLUSTER-ID is directly below the operator's own store. If that had an owner, a Restore
                # that names the store would get this database instead of the cluster.
                if path.count("/") <= 1:
                    raise _owned_by_another(root, cluster)
        if (folder := find_own_folder(spec, open_folder, writer)) is not None:
            return folder
        if not may_start or (owner is not None and owner.cluster is not None):
            raise _owned_by_another(root, owner, has_data=has_data)
        folder = generations.add_generation(spec, root)
        is_sqlite = writer.file is not None
        ownership.claim(open_folder(folder), None, writer.system_identifier, timestamp(root.now()), sqlite=is_sqlite)
        return folder

    return await in_thread(find_or_start)


def shared_prefix_warnings(spec: StoreSpec, open_folder: OpenStore) -> list[str]:
    """Before a store's first backup, name the clusters whose own store is further down in it."""
    store = open_folder(spec)
    if ownership.read_owner(store) is not None:
        return []
    return [
        f"{store.address} also holds the backups of {cluster}. To restore those, name their folder, {path}."
        for path, cluster in _clusters_below(spec, open_folder).items()
    ]


def _clusters_below(spec: StoreSpec, open_folder: OpenStore) -> dict[str, ownership.FolderOwner]:
    """Return the clusters that the operator backs up below this prefix, by folder."""
    clusters = {}
    with contextlib.suppress(Refused, Corrupt):  # The prefix may hold other programs' files.
        entries = islice(open_folder(spec).list(""), _SEARCHED_OBJECTS)
        matches = (_IN_CLUSTER_FOLDER.match(entry.key) for entry in entries)
        folders = {match[1] for match in matches if match}
        for folder in folders:
            owner = ownership.read_owner(open_folder(spec.below(folder)))
            if owner and owner.cluster:
                clusters[folder] = owner
    return clusters


def _owned_by_another(store: Store, owner: ownership.FolderOwner | None, *, has_data: bool = False) -> Refused:
    own_store = "give this database a directory or prefix of its own, with BACKUP_STORE or --store"
    if owner is not None and owner.cluster is not None:
        message = f"{store.address} holds the backups of {owner}, which the operator manages; {own_store}."
    else:
        restore = "" if has_data else "If the data was lost, run `matriarch restore` first. "
        message = (
            f"{store.address} holds the backups of another database. {restore}If this database has the data and "
            "replaces the other, run `matriarch backup --same-database` once: backups then continue in a new folder, "
            f"and the older ones stay. If the other one is still in use, {own_store}."
        )
    return Refused(message, reason=Reason.PREFIX_OWNED_BY_ANOTHER)


async def current_folder(spec: StoreSpec, open_folder: OpenStore, url: str | None) -> StoreSpec:
    """Return the generation to report on or to expire: the database's own, or without a database the last one."""
    folders = await in_thread(lambda: generations.list_generations(spec, open_folder(spec)))
    if len(folders) == 1 or url is None:
        return folders[0]
    return await folder_for_backup(spec, open_folder, url)


async def check_latest(spec: StoreSpec, open_folder: OpenStore, url: str, among: BackupFilter) -> list[str]:
    """Check that the store's newest backup is the obvious one to replace this database with. Return warnings.

    Raises Refused (BackupAmbiguous) if it is another database's, while this one has backups too. The other database
    may be its successor or a staging copy, and only the user knows which.
    """
    if (folder := await in_thread(lambda: generations.locate(spec, open_folder, "latest", among))) is None:
        return []
    writer = await identify(url)
    newest = open_folder(spec.below(folder))
    return await in_thread(lambda: _compare_generations(spec, open_folder, newest, writer, among))


def _compare_generations(
    spec: StoreSpec, open_folder: OpenStore, newest: Store, writer: BackupWriter, among: BackupFilter
) -> list[str]:
    own_folder = None
    with contextlib.suppress(Corrupt):  # A restore does not need the owner files.
        own_folder = find_own_folder(spec, open_folder, writer)
    if own_folder is not None and _has_backups_of(store := open_folder(own_folder), writer, among):
        if store.address == newest.address:
            return []
        other_name = catalog.find(newest, "latest", among=among).body.name
        own_name = catalog.find(store, "latest", among=among).body.name
        raise Refused(
            f"The newest backup, {other_name}, is of another database. The newest of this one is {own_name}. "
            "Choose one with --backup.",
            reason=Reason.BACKUP_AMBIGUOUS,
        )
    first_backup_time = min(entry.modified for entry in newest.list("manifests"))
    warnings: list[str] = []
    for folder in generations.list_generations(spec, open_folder(spec)):
        generation = open_folder(folder)
        if generation.address == newest.address:
            continue
        later = [entry.key for entry in generation.list("manifests") if entry.modified > first_backup_time]
        if later and any(among(generation, manifest) for manifest in ManifestIndex(generation).walk(later)):
            warnings.append(
                f"The newest backup is in {newest.address}, but another database has backed up to "
                f"{generation.address} in the same period. `matriarch backups` lists both."
            )
    return warnings


async def has_own_backups(spec: StoreSpec, open_folder: OpenStore, url: str) -> bool:
    """Return whether the database at `url` already backs up to this store. Raises MatriarchError."""
    writer = await identify(url)

    def search() -> bool:
        if (folder := find_own_folder(spec, open_folder, writer)) is None:
            return False
        store = open_folder(folder)
        if writer.file is None:
            return any(store.list("manifests"))
        return any(sqlite_identity.own_recent_backups(store, writer.file))

    return await in_thread(search)


def _has_backups_of(store: Store, writer: BackupWriter, among: BackupFilter) -> bool:
    index = ManifestIndex(store)
    own = (manifest for manifest in index.walk() if among(store, manifest))
    if writer.file is None:
        return any(own) or bool(index.broken)
    return any(sqlite_identity.has_same_path(manifest, writer.file) for manifest in own)
