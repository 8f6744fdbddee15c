"""Find the physical backups and WAL archives of a PostgreSQL server, and bring its own archive up to date."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from matriarch.backup.postgresql.continuous.copier import catch_up
from matriarch.backup.postgresql.continuous.folder import good_bases
from matriarch.backup.postgresql.continuous.window import CaughtUp, has_archive, stream_end
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import MatriarchError
from matriarch.decide.recovery.ranges import Method, Range, choose_latest
from matriarch.local.ownership.backups import own_backups
from matriarch.local.ownership.file_backups import read_details
from matriarch.local.ownership.folder import identify
from matriarch.local.ranges import backup_ranges, stream_range
from matriarch.local.restore.latest import read_ranges
from matriarch.local.server_facts import archive_server
from matriarch.local.sources import Sources
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest_body import Body
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.names import parse_timestamp
from matriarch.repository.ownership import holds_sqlite
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.settings.stores import address

_RECENT = timedelta(hours=1)
_MAX_LAG = timedelta(minutes=5)  # An archive that is further behind another store's has stopped.


@dataclass(frozen=True, slots=True)
class ServerArchive:
    """The physical backups of one server in one folder, and its archived WAL if it has any."""

    store: StoreSpec
    folder: StoreSpec  # one of the store's generations
    system: str
    range: Range
    is_operators: bool  # The folder is a cluster's, so nothing here may write to it.
    keys: tuple[Kek, ...] = field(repr=False)

    @property
    def until(self) -> datetime:
        return self.range.last

    @property
    def is_kept_by_serve(self) -> bool:
        return self.range.method is Method.STREAM and not self.is_operators

    @property
    def is_recent(self) -> bool:
        """False for an archive that was switched off. A running one may end just before a logical backup."""
        return datetime.now(UTC) - self.until < _RECENT


def expected_databases(sources: Sources, named: Sequence[str] | None) -> tuple[str, ...]:
    """Return the databases that were named, or else the project's. A target's URL may have a new name, for a copy."""
    subject = sources.project_subject
    return tuple(named or (subject if isinstance(subject, tuple) else ()))


def find_archives(sources: Sources, databases: Sequence[str]) -> list[ServerArchive]:
    """Return the archives that have these databases, starting with the one that ends last. This blocks."""
    archives: list[ServerArchive] = []
    for spec in sources.responding:
        try:
            found = (_read_archive(sources, spec, folder, databases) for folder in sources.list_folders(spec))
            archives += filter(None, found)
        except MatriarchError as error:
            if len(sources.responding) == 1:
                raise
            sources.warn(f"The WAL archive of a store is skipped: {error}")
    return sorted(archives, key=lambda archive: archive.until, reverse=True)


def _read_archive(
    sources: Sources, spec: StoreSpec, folder: StoreSpec, databases: Sequence[str]
) -> ServerArchive | None:
    store = sources.open_promptly(folder)
    if (base := _newest_base(store)) is None:
        return None
    keys = _keys_for(base, sources)
    # Another generation may be of another project's server.
    if not _has_logical_backup(store, sources.keys, databases) and not _is_in_base_backup(store, keys, databases):
        return None
    if (reached := _read_range(address(spec), store, keys)) is None:
        if has_archive(store):
            sources.warn(
                f"The WAL archive in {store.address} is not used: it has no good base backup that this key opens."
            )
        return None
    return ServerArchive(spec, folder, base.origin.system_identifier, reached, base.origin.cluster is not None, keys)


def _keys_for(base: Body, sources: Sources) -> tuple[Kek, ...]:
    """With a key, an unencrypted archive counts as forged, so there must be none if that is allowed."""
    return () if base.encryption is None and not sources.encrypts else sources.keys


def _read_range(store_address: str, store: Store, keys: tuple[Kek, ...]) -> Range | None:
    if (end := stream_end(store, keys)) is not None:
        return stream_range(store_address, end)
    return next(backup_ranges(store_address, good_bases(store, keys, 1), datetime.now(UTC)), None)


def _newest_base(store: Store) -> Body | None:
    if not any(store.list("physical")):  # This saves reading every manifest of a store with only logical backups.
        return None
    return next((manifest.body for manifest in ManifestIndex(store).walk() if manifest.body.physical), None)


def _is_in_base_backup(store: Store, keys: tuple[Kek, ...], databases: Sequence[str]) -> bool:
    """A base backup lists only the largest databases, and never `postgres`."""
    for base in good_bases(store, keys, 1):
        if (details := read_details(store, base.manifest, keys)) is not None:
            return set(databases) <= {"postgres", *(database.name for database in details.databases)}
    return False


def _has_logical_backup(store: Store, keys: tuple[Kek, ...], databases: Sequence[str]) -> bool:
    own = own_backups(tuple(databases), keys)
    return any(m.body.kind == "logical" and own.includes(store, m) for m in ManifestIndex(store).walk())


def archive_in_use(sources: Sources, databases: Sequence[str]) -> ServerArchive | None:
    """Return the archive of `serve` that a restore of `latest` would read, after catching up. This blocks."""
    kept = (archive for archive in find_archives(sources, databases) if archive.is_kept_by_serve)
    if (archive := next(kept, None)) is None:
        return None
    is_growing = archive.is_recent and not archive.range.gap
    return archive if is_growing or choose_latest([*read_ranges(sources), archive.range]) is archive.range else None


def has_later_wal(sources: Sources) -> bool:
    """Return whether the chosen folder's archive goes beyond its newest good physical backup. This blocks."""
    store = sources.open_cluster()
    if (base := _newest_base(store)) is None:
        return False
    keys = _keys_for(base, sources)
    if (end := stream_end(store, keys)) is None:
        return False
    return any(end.until > parse_timestamp(good.manifest.body.finished) for good in good_bases(store, keys, 1))


def has_only_logical_backups(store: Store) -> bool:
    kinds = {manifest.body.kind for manifest in ManifestIndex(store).walk()}
    return kinds == {"logical"} and not holds_sqlite(store)


async def archive_recent_commits(sources: Sources, archive: ServerArchive, url: str) -> CaughtUp | None:
    """A failure is only a warning, because what is already archived can still be restored."""
    try:
        return await catch_up(archive_server(url), archive.folder, archive.keys, sources.stop)
    except MatriarchError as error:
        sources.warn(f"The server's newest commits could not be archived first. {error}")
        return None


async def find_own_archive(sources: Sources, url: str) -> ServerArchive | None:
    """Return the archive that the server at `url` continues. Of several, it is the one that goes back furthest."""
    found = await in_thread(lambda: find_archives(sources, ()))
    archives = [archive for archive in found if archive.is_kept_by_serve]
    if not archives:
        return None
    system = (await identify(url)).system_identifier
    by_store: dict[str, ServerArchive] = {}
    for archive in archives:
        if archive.system == system:  # A store's older folders have a history that the server has left.
            by_store.setdefault(sources.open_promptly(archive.store).address, archive)
    own = list(by_store.values())
    if len(own) < 2:
        return next(iter(own), None)
    current = [archive for archive in own if own[0].until - archive.until < _MAX_LAG]
    return await in_thread(lambda: min(current, key=lambda archive: _first_base_time(sources, archive)))


def _first_base_time(sources: Sources, archive: ServerArchive) -> datetime:
    manifests = ManifestIndex(sources.open_promptly(archive.folder)).walk()
    times = (parse_timestamp(manifest.body.finished) for manifest in manifests if manifest.body.physical)
    return min(times, default=archive.until)
