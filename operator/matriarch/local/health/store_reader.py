"""Keep track of the backups in one store of `matriarch serve`."""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cache
from itertools import islice

from matriarch.backup.continuous import StreamEnd
from matriarch.backup.postgresql.continuous.window import earlier_gap, stream_end
from matriarch.backup.postgresql.wal_archive.overview import restorable_now
from matriarch.backup.sqlite.pages import states as sqlite_states
from matriarch.common.cache import Cached
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.decide.backup.emptied import Emptying
from matriarch.decide.backup.losses import Loss
from matriarch.decide.recovery.ranges import Range, choose_latest
from matriarch.local import outcomes
from matriarch.local.configuration import BackupPolicy, Settings
from matriarch.local.health.earlier_versions import advise_earlier_versions
from matriarch.local.health.loss_watch import LossWatch
from matriarch.local.ownership.backups import own_backups
from matriarch.local.ownership.folder import folder_for_backup
from matriarch.local.ranges import backup_ranges, stream_range
from matriarch.local.stores import STORE_OUTAGE, probe
from matriarch.repository import catalog
from matriarch.repository.base_proof import try_reading_backup, unreadable
from matriarch.repository.emptied import current_emptying
from matriarch.repository.generations import OpenStore, list_generations
from matriarch.repository.history import merge
from matriarch.repository.inventory import Inspector
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_cache import ManifestCache
from matriarch.repository.manifest_index import BrokenManifest, sequence_in_key
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stored_backup import DefectKind, StoredBackup
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from matriarch.settings.stores import address

STORE_MAX_AGE = 2.0  # seconds
STORE_TIMEOUT = 0.5  # seconds for which the overview waits for a slow store
DATABASE_TIMEOUT = 5.0  # seconds to identify the database
ARCHIVE_MAX_AGE = 30.0  # seconds, for the end of the WAL archive
INSPECTION_MAX_AGE = 600.0  # seconds, for archived WAL and the backups before the newest good one
MANIFESTS_MAX_AGE = 86_400.0  # seconds


@dataclass(frozen=True, slots=True)
class StoreContents:
    backups: tuple[StoredBackup, ...] = ()
    """Those of this database, newest first."""
    problem: str | None = None
    readable: bool = True
    has_key: bool = False
    """Whether `serve` can decrypt. If so, a backup under another key does not count."""
    others: tuple[StoredBackup, ...] = ()
    """Its backups in the store's other generations."""
    foreign: tuple[StoredBackup, ...] = ()
    """The backups of other databases. They are only listed, and restored by name."""
    stream: StreamEnd | None = None
    """How far the WAL or the change sets of a continuous backup can be restored."""
    lost_changes: tuple[str, ...] = ()
    """Describes the periods in the retention window that SQLite's damaged change sets have cost."""
    wal_gap: str = ""
    """The gap in the WAL that no base backup follows. It is also the `problem`, unless there is another."""
    earlier_gap: str = ""
    """A gap that a base backup has closed, while it cuts the retention period."""
    losses: tuple[Loss, ...] = ()
    """Those of all generations, also the acknowledged ones."""
    is_newest_damaged: bool = False
    """A restore of `latest` may then be refused until another backup follows."""
    read_refusal: str = ""
    """Why the data that a restore of `latest` needs cannot be read, although it is listed."""

    def ranges(self, store: str, now: datetime) -> list[Range]:
        if self.read_refusal:
            return []
        ranges = list(backup_ranges(store, self.backups, now, needs_encryption=self.has_key))
        if self.stream is not None and choose_latest(ranges) is not None:
            ranges.append(stream_range(store, self.stream))
        return ranges

    @property
    def manifests(self) -> list[Manifest]:
        return [backup.manifest for backup in self.backups]

    @property
    def good(self) -> list[Manifest]:
        return [backup.manifest for backup in self.backups if backup.is_good and (backup.opens or not self.has_key)]

    @property
    def emptying(self) -> Emptying | None:
        if not self.backups:
            return None
        # A generation that was in use at the same time belongs to a copy.
        first = self.backups[-1].manifest.body.finished
        earlier = [backup.manifest for backup in self.others if backup.manifest.body.finished < first]
        return current_emptying([*self.manifests, *earlier])


class StoreReader:
    def __init__(self, spec: StoreSpec, settings: Settings, stop: StopFlag) -> None:
        self.spec = spec
        self.address = address(spec)
        self.contents = Cached(self._read_store, STORE_MAX_AGE, idle_factor=0)
        self.is_watched = False
        """Whether a background task keeps `contents` current, so that a health request need not read the store."""
        self._last_use = outcomes.last_store_use(spec)
        self._downloads = ManifestCache()  # from one reading to the next
        # Opened on first use, so that missing credentials do not stop the backups to other stores.
        self.open_folder: OpenStore = cache(
            lambda folder: self._downloads.attach(open_store(folder, stop, outage=STORE_OUTAGE))
        )
        self._reader = cache(lambda folder: _FolderReader(self.open_folder(folder), settings.backups, self.address))
        # A restore refuses a file that is open, and this reads in the background.
        self.own = own_backups(settings.subject, settings.backups.keys, may_open=False)
        self.own_ids: set[str] = set()  # as of the last reading
        self.losses = LossWatch(spec, self.open_folder)
        self._url = settings.url
        self._own_folder: StoreSpec | None = None

    async def contents_within(self, seconds: float | None) -> StoreContents:
        try:
            return await asyncio.wait_for(self.contents.get(), seconds)
        except TimeoutError:
            return StoreContents(problem=f"{self.address} did not respond in time.", readable=False)

    async def recent_contents(self) -> StoreContents:
        return await self.last_contents(wait=STORE_TIMEOUT)

    async def last_contents(self, *, wait: float | None) -> StoreContents:
        """If a new reading takes longer than `wait` seconds, return the previous one."""
        if self.is_watched and (use := outcomes.last_store_use(self.spec)) != self._last_use:
            self._last_use = use  # That command may have stored a backup, or have found damage.
            self.contents.invalidate()
        previous = await self.contents.latest(wait, may_be_old=self.is_watched) if wait is not None else None
        return previous or await self.contents.get(may_be_old=self.is_watched)

    async def _read_store(self) -> StoreContents:
        try:
            folders = await asyncio.to_thread(self._read_current_generations)
        except MatriarchError as error:
            return StoreContents(problem=str(error), readable=False)
        if len(folders) > 1:
            with contextlib.suppress(MatriarchError, TimeoutError):  # The backups of a lost database must be listed.
                async with asyncio.timeout(DATABASE_TIMEOUT):
                    self._own_folder = await folder_for_backup(self.spec, self.open_folder, self._url)
        current_folder = self._own_folder if self._own_folder in folders else next(iter(folders))
        foreign = tuple(backup for contents in folders.values() for backup in contents.foreign)
        current = folders.pop(current_folder)
        other_backups = tuple(backup for contents in folders.values() for backup in contents.backups)
        self.own_ids = {backup.id for backup in (*current.backups, *other_backups)}
        return replace(current, others=other_backups, foreign=foreign)

    def _read_current_generations(self) -> dict[StoreSpec, StoreContents]:
        try:
            return self._read_generations()
        except catalog.ManifestChanged:  # Whatever overwrote one manifest may have overwritten all remembered ones.
            self._reader.cache_clear()
            return self._read_generations()

    def _read_generations(self) -> dict[StoreSpec, StoreContents]:
        self._downloads.clear()
        root = self.open_folder(self.spec)
        probe(root)
        readers = {folder: self._reader(folder) for folder in list_generations(self.spec, root)}
        listings = {folder: reader.list_manifests() for folder, reader in readers.items()}
        history = merge((self.open_folder(folder), listing.manifests) for folder, listing in listings.items())
        self.own.learn(history, completely=True)
        losses = self.losses.check({self.open_folder(folder).address: listing for folder, listing in listings.items()})
        contents = {folder: reader.read(listings[folder], self.own.includes) for folder, reader in readers.items()}
        return {folder: replace(found, losses=losses) for folder, found in contents.items()}


class _FolderReader:
    """Reads one generation, and remembers what it has seen."""

    def __init__(self, store: Store, policy: BackupPolicy, root_address: str) -> None:
        self._store = store
        self._root_address = root_address
        self._policy = policy
        self._manifests: dict[str, Manifest] = {}  # newest first
        self._all_read_at = self._newest_read_at = time.monotonic()
        self._inspected: dict[str, StoredBackup] = {}
        self._inspection_key: object = None
        self._wal_gap = ""
        self._lost_changes: tuple[str, ...] = ()
        self._earlier_gap = ""
        self._archived: tuple[float, StreamEnd | None] | None = None  # with the monotonic time of reading it

    def list_manifests(self) -> catalog.Catalog:
        """List the folder. Only damage changes a manifest, so those that are known are seldom downloaded again."""
        now = time.monotonic()
        if now - self._all_read_at > MANIFESTS_MAX_AGE:
            self._manifests = {}
            self._all_read_at = self._newest_read_at = now
        elif now - self._newest_read_at > INSPECTION_MAX_AGE:
            self._manifests = dict(islice(self._manifests.items(), 1, None))
            self._newest_read_at = now
        cached = self._manifests
        listed = set[str]()

        def is_new(backup_id: str) -> bool:
            listed.add(backup_id)
            return backup_id not in cached

        new = catalog.read_catalog(self._store, is_new)
        manifests = [*new.manifests, *(cached[backup_id] for backup_id in listed & cached.keys())]
        manifests.sort(key=lambda manifest: (manifest.body.sequence, manifest.body.finished), reverse=True)
        self._manifests = {manifest.body.id: manifest for manifest in manifests}
        return catalog.Catalog(tuple(manifests), new.broken)

    def read(self, listing: catalog.Catalog, among: catalog.BackupFilter) -> StoreContents:
        try:
            own_ids = {manifest.body.id for manifest in listing.manifests if among(self._store, manifest)}
            inspected = self._inspect(listing, own_ids)
            backups = tuple(backup for backup in inspected if backup.id in own_ids)
            stream = self._stream_end(backups, listing)
            read_refusal = self._try_reading(backups, has_stream=stream is not None)
        except catalog.ManifestChanged:
            raise
        except MatriarchError as error:
            return StoreContents(problem=str(error), readable=False)
        foreign = tuple(backup for backup in inspected if backup.id not in own_ids)
        newest_problem = backups[0].problem if backups else None
        if newest_problem and not backups[0].is_good_except(DefectKind.SUSPECT, DefectKind.FAILED_CHECK):
            newest_problem += advise_earlier_versions(self._root_address)
        good = next((backup.manifest.body.name for backup in backups if backup.is_good), None)
        alternative = f" The newest good backup is {good}." if good else ""
        manifest_errors = [self._describe_broken(broken, alternative) for broken in listing.broken]
        newest_sequence = backups[0].manifest.body.sequence if backups else 0
        has_broken_newest = any(sequence_in_key(broken.key) > newest_sequence for broken in listing.broken)
        problems = [newest_problem, *manifest_errors, self._wal_gap]
        has_key = self._policy.encrypt and any(key.opens for key in self._policy.keys)
        problem = next(filter(None, problems), None)
        return StoreContents(
            backups,
            problem,
            has_key=has_key,
            foreign=foreign,
            stream=stream,
            lost_changes=self._lost_changes,
            wal_gap=self._wal_gap,
            earlier_gap=self._earlier_gap,
            is_newest_damaged=bool(newest_problem) or has_broken_newest,
            read_refusal=read_refusal,
        )

    def _describe_broken(self, broken: BrokenManifest, alternative: str) -> str:
        # A manifest that has a newer format, or that may not be read, has not changed.
        versions = advise_earlier_versions(self._root_address) if isinstance(broken.error, Corrupt) else ""
        repair = "Otherwise, repair" if versions else "Repair"
        return f"{broken.error}{alternative}{versions} {repair} or delete {broken.key} in the store."

    def _try_reading(self, own: tuple[StoredBackup, ...], *, has_stream: bool) -> str:
        """Try the newest good backup, and the base backup of a WAL archive. Return a refusal, or an empty string."""
        good = [backup.manifest for backup in own if backup.is_good]
        bases = [manifest for manifest in good if has_stream and manifest.body.physical]
        needed = {manifest.key: manifest for manifest in (*good[:1], *bases[:1])}
        try:
            for manifest in needed.values():
                with contextlib.suppress(Corrupt):  # It was deleted just now, as the next reading will show.
                    try_reading_backup(self._store, manifest)
        except Refused as refusal:
            return str(unreadable(self._store, refusal))
        return ""

    def _stream_end(self, own: tuple[StoredBackup, ...], listing: catalog.Catalog) -> StreamEnd | None:
        is_sqlite = any(backup.manifest.body.sqlite for backup in own)
        if not is_sqlite and not any(manifest.body.physical for manifest in listing.manifests):
            return None
        if self._archived is None or time.monotonic() - self._archived[0] > ARCHIVE_MAX_AGE:
            if is_sqlite:
                readable = (
                    backup.manifest for backup in own if backup.opens or backup.manifest.body.encryption is None
                )
                end = sqlite_states.stream_end(self._store, readable)
            else:
                end = stream_end(self._store, self._policy.archive_keys)
            self._archived = (time.monotonic(), end)
        return self._archived[1]

    def _inspect(self, listing: catalog.Catalog, own_ids: set[str]) -> tuple[StoredBackup, ...]:
        """Inspect the backups down to the newest good one. Older findings are reused until a check is recorded."""
        keys = self._policy.keys
        cache_key = (time.monotonic() // INSPECTION_MAX_AGE, list(self._store.list(catalog.CHECKS)))
        earlier = self._inspected if cache_key == self._inspection_key else {}
        inspected = dict(earlier)
        ids = [manifest.body.id for manifest in listing.manifests]
        inspector = Inspector(self._store, listing, keys)
        due = [
            manifest for manifest in listing.manifests if manifest.body.id in own_ids or manifest.body.id not in earlier
        ]
        results = map(inspector.inspect, due) if earlier else inspector.inspect_all(listing, {})
        for backup in results:
            inspected[backup.id] = backup
            if backup.is_good and backup.id in own_ids and inspected.keys() >= set(ids):
                break
        backups = tuple(inspected[backup_id] for backup_id in ids)
        if inspected != earlier:
            archive = restorable_now(self._store, keys, backups)
            self._wal_gap = archive.archive_problem if archive.open_gap is not None else ""
            own = [manifest for manifest in listing.manifests if manifest.body.id in own_ids]
            self._lost_changes = sqlite_states.describe_losses(self._store, own, self._policy.retention_days)
            if any(manifest.body.physical for manifest in listing.manifests):
                self._earlier_gap = earlier_gap(self._store, self._policy.archive_keys, self._policy.retention_days)
        self._inspected = inspected
        self._inspection_key = cache_key
        return backups
