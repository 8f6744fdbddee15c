"""The stores of one backup, restore, drill or copy, and which of their backups are of its database. All calls block."""

from __future__ import annotations

import contextlib
from abc import ABC, abstractmethod
from collections.abc import Sequence
from functools import cache, cached_property

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.decide.backup.emptied import RowCount
from matriarch.local.ownership.backups import Subject, own_backups
from matriarch.local.restore.store_choice import choose_store
from matriarch.local.shrinking import describe_shrinking, refuse_if_emptied
from matriarch.local.stores import STORE_OUTAGE, probe_all
from matriarch.local.transfer import Transfer
from matriarch.repository import catalog, generations
from matriarch.repository.catalog import BackupFilter, Kind, every_backup
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.emptied import SEARCHED_BACKUPS, read_emptying
from matriarch.repository.generations import OpenStore
from matriarch.repository.history import History
from matriarch.repository.inventory import check_before_restore
from matriarch.repository.manifest import Manifest, OpenedManifest
from matriarch.repository.manifest_cache import ManifestCache
from matriarch.repository.manifest_reader import find_trusted
from matriarch.repository.ownership import only_cluster
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store


class Sources(ABC):
    """An entry point supplies the settings, and delivers the messages."""

    backup_option = "--backup"
    """How the user names a backup."""

    def __init__(self, specs: Sequence[StoreSpec], stop: StopFlag, tracker: ProgressTracker) -> None:
        self.specs = specs
        self.spec = specs[0]
        """The store that was chosen."""
        self.stop = stop
        self.tracker = tracker
        self.rate: int | None = None
        self.backup_id = "latest"
        self.ended: RowCount | None = None
        """See `FileBackups.ended`. It is known once `among` is."""
        self._subjects: Sequence[Subject] = ()
        self._is_own_required = False
        manifests = ManifestCache()
        # A client is slow to create.
        self.open_folder: OpenStore = cache(lambda spec: manifests.attach(open_store(spec, stop)))
        self.open_briefly: OpenStore = cache(lambda spec: manifests.attach(open_store(spec, outage=STORE_OUTAGE)))

    @property
    @abstractmethod
    def keys(self) -> tuple[Kek, ...]: ...

    @property
    @abstractmethod
    def encrypts(self) -> bool: ...

    @property
    @abstractmethod
    def compresses(self) -> bool: ...

    @property
    @abstractmethod
    def project_subject(self) -> Subject | None:
        """The database whose backups these stores are meant to hold, if that is known."""

    @property
    @abstractmethod
    def are_configured(self) -> bool:
        """Whether the stores come from the settings, and were not named for this one use."""

    @abstractmethod
    def note(self, message: str) -> None: ...

    @abstractmethod
    def warn(self, *warnings: str) -> None: ...

    def look_for(self, backup_id: str, subjects: Sequence[Subject], *, is_own_required: bool) -> None:
        """`latest` is the newest backup of the first subject that has one.

        Failing that, it is the store's newest, as for a copy under another name. `is_own_required` forbids that.
        """
        self.backup_id = backup_id
        if backup_id == "latest":
            self._subjects = subjects
            self._is_own_required = is_own_required

    def choose_store(self, *, prefer_good: bool = True) -> None:
        """Use the store that has the backup. Commands that check or delete one turn `prefer_good` off."""
        if len(self.specs) > 1:
            choice = choose_store(self.responding, self.open_briefly, self.backup_id, self.among, prefer_good)
            self.warn(*choice.warnings)
            self.spec = choice.spec or self.responding[0]
            if choice.spec is not None:
                self.note(f"reading from {choice.address}")

    @cached_property
    def responding(self) -> Sequence[StoreSpec]:
        """An only store is waited for. Of several, each gets one probe. Raises MatriarchError if none passes."""
        if len(self.specs) == 1:
            return self.specs
        errors = probe_all(self.specs, self.open_briefly)
        self.warn(*(f"A store is skipped: {error}" for error in errors.values()))
        if not (responding := [spec for spec in self.specs if spec not in errors]):
            raise errors[self.specs[0]]
        return responding

    def open_promptly(self, spec: StoreSpec) -> Store:
        """Open a folder that is not waited for if another store can replace it."""
        return self.open_briefly(spec) if len(self.specs) > 1 else self.open_folder(spec)

    def list_folders(self, spec: StoreSpec) -> list[StoreSpec]:
        """Return a store's generations, newest first, or else the folder of the only cluster under it."""
        root = self.open_promptly(spec)
        root.check()
        folders = generations.list_generations(spec, root)
        if len(folders) == 1:
            with contextlib.suppress(Refused):  # `cluster_spec` reports that there is no cluster, or several.
                if folder := only_cluster(root, ""):
                    return [spec.below(folder)]
        return folders

    @cached_property
    def history(self) -> History:
        return History(self.responding, self.open_promptly)

    @cached_property
    def among(self) -> BackupFilter:
        """The backups of which `latest` is the newest. Raises Refused (BackupAmbiguous)."""
        for subject in dict.fromkeys(self._subjects):
            own = own_backups(subject, self.keys)
            own.learn(self.history)
            own.require_unambiguous()
            self.ended = own.ended
            if any(own.includes(*located) for located in self.history):
                if not own.includes(*next(iter(self.history))):
                    self.note("skipping the newer backups of other databases, which `matriarch backups` lists")
                return own.includes
            if self._is_own_required:
                return own.includes
        return every_backup

    def find_backup(self, kind: Kind | None, *, allow_unencrypted: bool) -> OpenedManifest:
        """Find and authenticate the backup in the chosen store. Pass on its name: another may become the latest."""
        keys = self.keys
        return find_trusted(self.open_cluster(), self.backup_id, keys, allow_unencrypted, kind, self.among)

    def find_manifest(self) -> Manifest:
        """Like `find_backup`, without a key."""
        return catalog.find(self.open_cluster(), self.backup_id, among=self.among)

    def check_not_failed(self, manifest: Manifest) -> None:
        """Warn of a backup that is known to be bad. Raises Refused if it was chosen only as the newest."""
        check_before_restore(self.open_cluster(), manifest, is_latest=self.backup_id == "latest", among=self.among)

    def check_before_restore(self, manifest: Manifest, *, is_whole_database: bool = True) -> None:
        """Check a backup that was chosen as the newest. The engines check one that is named."""
        if self.backup_id != "latest":
            return
        self.check_not_failed(manifest)
        # A cluster's folder may be further down in the store.
        history = History([self.cluster_spec], self.open_folder) if manifest.body.origin.cluster else self.history
        if is_whole_database:
            emptying = read_emptying(manifest, history, self.among, self.keys, SEARCHED_BACKUPS)
            refuse_if_emptied(emptying, self.backup_option)
        self.warn(*describe_shrinking(manifest, history, self.among))

    @cached_property
    def cluster_spec(self) -> StoreSpec:
        """The folder to read: the backup's generation, the store itself, or the only cluster under it.

        The operator gives each cluster its own folder, but after a disaster the user may know only the bucket. Raises
        Refused (BackupNotFound for no cluster or several, which it lists) and Unavailable.
        """
        store = self.open_checked()
        folder = generations.locate(self.spec, self.open_folder, self.backup_id, self.among)
        if folder is None:
            folder = only_cluster(store, "append one of them to the store URL")
        return self.spec.below(folder) if folder else self.spec

    def open(self) -> Store:
        return self.open_folder(self.spec)

    def open_checked(self) -> Store:
        store = self.open()
        store.check()
        return store

    def open_cluster(self) -> Store:
        return self.open_folder(self.cluster_spec)

    def open_generations(self) -> list[Store]:
        """Open all generations of the store, newest first."""
        return list(map(self.open_folder, generations.list_generations(self.spec, self.open_checked())))

    def transfer(self, store: Store) -> Transfer:
        return Transfer(store, self.keys, self.tracker, self.stop)
