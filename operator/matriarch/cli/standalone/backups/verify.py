"""Read every byte in a store to find damaged objects and the restorable time ranges."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field

from matriarch.backup.postgresql.verify import BackupVerification, read_all, system_of, verify_metadata
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.restorable import restorable
from matriarch.backup.postgresql.wal_archive.verify import ArchiveVerification, verify_files
from matriarch.backup.sqlite.pages.verify import verify_chains
from matriarch.cli import terminal
from matriarch.cli.backup_options import VerifyOptions
from matriarch.cli.standalone.backups.verify_report import StoreVerification, print_report, report_json
from matriarch.cli.standalone.context import StoreAccess, format_progress
from matriarch.cli.terminal import Exit, show_json
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth
from matriarch.repository import catalog, ownership
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store


@dataclass(slots=True)
class _Verifier:
    keys: tuple[Kek, ...]
    allow_unencrypted: bool
    tracker: ProgressTracker
    stop: StopFlag
    progress_prefix: str = "looking for clusters"
    results: list[StoreVerification] = field(default_factory=list)

    def verify_cluster(self, store: Store) -> StoreVerification:
        contents = catalog.read_catalog(store)
        system, fault = system_of(store, contents)
        damaged_metadata = dict(verify_metadata(store, self.keys, self.stop))
        if fault is not None:
            damaged_metadata[ownership.OWNER] = fault
        backups = tuple(self._verify_backups(store, contents))
        self.progress_prefix = f"{store.address}: "
        intact = [backup.manifest for backup in backups if backup.whole]
        chains = tuple(verify_chains(store, intact, self.keys, self.tracker, self.stop))
        wal = self._verify_wal(store, system)
        self.tracker.step("Checking the WAL")
        damaged_ids = {backup.manifest.body.id for backup in backups if backup.fault is not None}
        recovery = restorable(store, self.keys, damaged=wal.damaged.keys(), spoilt=damaged_ids, system=system or 0)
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

    def _verify_backups(self, store: Store, contents: catalog.Catalog) -> Iterator[BackupVerification]:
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

    def progress(self) -> str:
        return f"{self.progress_prefix}{format_progress(self.tracker)}"


def verify_all(options: VerifyOptions) -> None:
    StoreAccess(options, options.max_rate).in_each_store(lambda access: _verify_store(access, options))


def _verify_store(access: StoreAccess, options: VerifyOptions) -> None:
    verifier = _Verifier(access.keys, not access.encrypts, access.tracker, access.stop)

    async def work() -> list[str]:
        root = await asyncio.to_thread(access.open_checked)
        folders = await asyncio.to_thread(ownership.clusters, root)
        if not folders:
            raise Refused(f"{root.address} holds no complete backup and no WAL.", reason=Reason.BACKUP_NOT_FOUND)
        for folder in folders:
            store = open_store(access.spec.below(folder), access.stop) if folder else root
            verifier.results.append(await asyncio.to_thread(verifier.verify_cluster, store))
        return folders

    async def verify_until_error() -> tuple[list[str], MatriarchError | None]:
        try:
            return await work(), None
        except MatriarchError as error:
            if not verifier.results:
                raise
            # Report the partial results before the error, because they may have taken hours.
            return [result.address for result in verifier.results], error

    folders, interruption = terminal.run(verify_until_error(), line=verifier.progress, stop=access.stop.set)
    if options.as_json:
        documents = [report_json(result) for result in verifier.results]
        show_json(documents[0] if folders == [""] else {"clusters": documents})
    else:
        for result in verifier.results:
            print_report(result, named=folders != [""])
    if interruption is not None:
        terminal.fail(interruption)
    if not all(result.is_intact for result in verifier.results):
        raise SystemExit(Exit.DEGRADED)
