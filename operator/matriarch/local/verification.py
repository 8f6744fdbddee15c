"""Read every byte in a store to find damaged objects and the restorable time ranges."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from matriarch.backup.postgresql.verify import BackupVerification, read_all, system_of, verify_metadata
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.restorable import Restorable, restorable
from matriarch.backup.postgresql.wal_archive.verify import ArchiveVerification, verify_files
from matriarch.backup.sqlite.pages.verify import ChainVerification, verify_chains
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth, FailedCheck
from matriarch.local.health.loss_watch import LossWatch, describe_losses
from matriarch.repository import manifest_reader, ownership, page_chains
from matriarch.repository.catalog import Catalog
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.generations import OpenStore
from matriarch.repository.inventory import Inspector
from matriarch.repository.manifest import FullManifest
from matriarch.repository.manifest_index import BrokenManifest, ManifestIndex
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stored_backup import StoredBackup
from matriarch.repository.stores.base import Store


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreVerification:
    """The result for one cluster's folder."""

    address: str
    backups: tuple[BackupVerification, ...]
    broken: tuple[BrokenManifest, ...]
    damaged_metadata: Mapping[str, str]  # errors, by the key of the object
    chains: tuple[ChainVerification, ...] = ()  # of SQLite's changed pages
    wal: ArchiveVerification
    restorable: Restorable
    failures: Mapping[str, FailedCheck]
    """By backup ID, the failed restores and drills, which reading a backup cannot refute."""
    loss: str | None = None
    """Describes the backups that the store has lost, until a user acknowledges that."""

    @property
    def is_intact(self) -> bool:
        if (
            self.loss
            or self.broken
            or self.damaged_metadata
            or any(chain.fault for chain in self.chains)
            or self.wal.damaged
            or self.wal.unopened
            or self.restorable.recovery.gaps
        ):
            return False
        return all(result.whole for result in self.backups) and all(
            backup.is_good for backup in self.restorable.backups
        )


@dataclass(frozen=True, slots=True)
class _Manifests:
    """A folder's catalog, and by key what the later steps would otherwise download again."""

    catalog: Catalog
    authentic: Mapping[str, bool | None]
    bases: Mapping[str, FullManifest]  # of SQLite's chains


@dataclass(slots=True)
class Verifier:
    keys: tuple[Kek, ...]
    allow_unencrypted: bool
    tracker: ProgressTracker
    stop: StopFlag
    progress_prefix: str = "looking for clusters"
    results: list[StoreVerification] = field(default_factory=list)
    """One for each folder that is finished. They remain after an error, because they may have taken hours."""
    has_subfolders: bool = False

    def verify_store(self, spec: StoreSpec, open_folder: OpenStore) -> None:
        """Blocks. Raises Refused (BackupNotFound) for an empty store."""
        root = open_folder(spec)
        root.check()
        folders = ownership.clusters(root)
        self.has_subfolders = folders != [""]
        catalogs = {}
        for folder in folders:
            store = open_folder(spec.below(folder)) if folder else root
            manifests = self._read_manifests(store)
            catalogs[store.address] = manifests.catalog
            self.results.append(self._verify_folder(store, manifests))
        watch = LossWatch(spec, open_folder)
        loss = describe_losses(watch.address, watch.check(catalogs))
        if not folders:
            message = f"{root.address} holds no complete backup and no WAL. {loss or ''}"
            raise Refused(message.rstrip(), reason=Reason.BACKUP_NOT_FOUND)
        self.results[0] = replace(self.results[0], loss=loss)

    def _read_manifests(self, store: Store) -> _Manifests:
        authentic: dict[str, bool | None] = {}
        bases: dict[str, FullManifest] = {}
        with_chains = set(page_chains.backups_with_chains(store))

        def on_read(manifest: FullManifest) -> None:
            authentic[manifest.key] = manifest_reader.is_authentic(store, manifest, self.keys)
            if manifest.body.id in with_chains:
                bases[manifest.key] = manifest

        index = ManifestIndex(store, on_read)
        return _Manifests(Catalog.of(index, index.keys), authentic, bases)

    def _inspect(self, store: Store, manifests: _Manifests) -> tuple[StoredBackup, ...]:
        """Call this after reading the data, which records or refutes failed checks. Retention may have run since."""
        listed = set(ManifestIndex(store).keys)
        contents = manifests.catalog
        remaining = replace(contents, manifests=tuple(m for m in contents.manifests if m.key in listed))
        return tuple(Inspector(store, remaining, self.keys).inspect_all(remaining, manifests.authentic))

    def _verify_folder(self, store: Store, manifests: _Manifests) -> StoreVerification:
        contents = manifests.catalog
        system, fault = system_of(store, contents)
        damaged_metadata = dict(verify_metadata(store, self.keys, self.stop))
        if fault is not None:
            damaged_metadata[ownership.OWNER] = fault
        backups = tuple(self._verify_backups(store, contents))
        self.progress_prefix = f"{store.address}: "
        intact = [manifests.bases.get(backup.manifest.key, backup.manifest) for backup in backups if backup.whole]
        chains = tuple(verify_chains(store, intact, self.keys, self.tracker, self.stop))
        wal = self._verify_wal(store, system)
        self.tracker.step("Checking the WAL")
        damaged_ids = {backup.manifest.body.id for backup in backups if backup.fault is not None}
        recovery = restorable(
            store,
            self.keys,
            damaged=wal.damaged.keys(),
            spoilt=damaged_ids,
            system=system or 0,
            backups=self._inspect(store, manifests),
        )
        failures = {
            backup.id: backup.failure
            for backup in recovery.backups
            if backup.failure and backup.failure.depth is not Depth.READ
        }
        return StoreVerification(
            address=store.address,
            backups=backups[::-1],
            broken=contents.broken,
            damaged_metadata=damaged_metadata,
            chains=chains,
            wal=wal,
            restorable=recovery,
            failures=failures,
        )

    def _verify_backups(self, store: Store, contents: Catalog) -> Iterator[BackupVerification]:
        total = len(contents.manifests)
        self.progress_prefix = f"{store.address}: backup 1 of {total}: "
        results = read_all(store, contents, self.keys, self.allow_unencrypted, self.tracker, self.stop)
        for number, result in enumerate(results, 2):
            self.progress_prefix = f"{store.address}: backup {min(number, total)} of {total}: "
            yield result

    def _verify_wal(self, store: Store, system: int | None) -> ArchiveVerification:
        listing = read_listing(store)
        if system is None:
            return ArchiveVerification(
                listing.count, {}, {s.key: "from an unidentified database system" for s in listing.files}, 0
            )
        return verify_files(
            store, listing, self.keys, system, self.tracker, self.stop, allow_unencrypted=self.allow_unencrypted
        )
