"""Read every byte in a store to find damaged objects and the restorable time ranges."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field

from matriarch.backup.postgresql.verify import BackupVerification, read_all, system_of, verify_metadata
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.restorable import restorable
from matriarch.backup.postgresql.wal_archive.verify import ArchiveVerification, verify_files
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
    doing: str = "looking for clusters"
    found: list[StoreVerification] = field(default_factory=list)

    def cluster(self, store: Store) -> StoreVerification:
        known = catalog.read_catalog(store)
        system, fault = system_of(store, known)
        small = verify_metadata(store, self.keys, self.stop) | ({} if fault is None else {ownership.OWNER: fault})
        backups = tuple(self._backups(store, known))
        self.doing = f"{store.address}: "
        wal = self._wal(store, system)
        self.tracker.step("Checking the WAL")
        damaged_ids = {backup.manifest.body.id for backup in backups if backup.fault is not None}
        reach = restorable(store, self.keys, damaged=wal.damaged.keys(), spoilt=damaged_ids, system=system or 0)
        failures = {b.id: b.failure for b in reach.backups if b.failure and b.failure.depth is not Depth.READ}
        return StoreVerification(
            address=store.address,
            backups=backups[::-1],
            broken=known.broken,
            small=small,
            wal=wal,
            reach=reach,
            failures=failures,
        )

    def _backups(self, store: Store, known: catalog.Catalog) -> Iterator[BackupVerification]:
        total = len(known.manifests)
        self.doing = f"{store.address}: backup 1 of {total}: "
        reading = read_all(store, known, self.keys, self.allow_unencrypted, self.tracker, self.stop)
        for number, one in enumerate(reading, 2):
            self.doing = f"{store.address}: backup {min(number, total)} of {total}: "
            yield one

    def _wal(self, store: Store, system: int | None) -> ArchiveVerification:
        listing = read_listing(store)
        if system is None:
            return ArchiveVerification(
                listing.count, {}, {s.key: "from an unidentified database system" for s in listing.files}, 0
            )
        return verify_files(
            store, listing, self.keys, system, self.tracker, self.stop, allow_unencrypted=self.allow_unencrypted
        )

    def progress(self) -> str:
        return f"{self.doing}{format_progress(self.tracker)}"


def verify_all(options: VerifyOptions) -> None:
    StoreAccess(options, options.max_rate).in_each_store(lambda access: _verify_store(access, options))


def _verify_store(access: StoreAccess, options: VerifyOptions) -> None:
    reading = _Verifier(access.keys, not access.encrypts, access.tracker, access.stop)

    async def work() -> list[str]:
        top = await asyncio.to_thread(access.open_checked)
        folders = await asyncio.to_thread(ownership.clusters, top)
        if not folders:
            raise Refused(f"{top.address} holds no complete backup and no WAL.", reason=Reason.BACKUP_NOT_FOUND)
        for folder in folders:
            where = open_store(access.spec.below(folder), access.stop) if folder else top
            reading.found.append(await asyncio.to_thread(reading.cluster, where))
        return folders

    async def verify_until_error() -> tuple[list[str], MatriarchError | None]:
        try:
            return await work(), None
        except MatriarchError as error:
            if not reading.found:
                raise
            # Report the partial results before the error, because they may have taken hours.
            return [one.address for one in reading.found], error

    folders, broken_off = terminal.run(verify_until_error(), line=reading.progress, stop=access.stop.set)
    if options.as_json:
        values = [report_json(one) for one in reading.found]
        show_json(values[0] if folders == [""] else {"clusters": values})
    else:
        for one in reading.found:
            print_report(one, named=folders != [""])
    if broken_off is not None:
        terminal.fail(broken_off)
    if not all(one.is_intact for one in reading.found):
        raise SystemExit(Exit.DEGRADED)
