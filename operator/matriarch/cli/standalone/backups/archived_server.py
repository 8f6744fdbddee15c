"""Find the WAL archive that `serve --continuous` keeps of a PostgreSQL server, and bring it up to date."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from matriarch.backup.postgresql.continuous.copier import catch_up
from matriarch.backup.postgresql.continuous.folder import good_bases
from matriarch.backup.postgresql.continuous.window import CaughtUp, has_archive, restorable_until
from matriarch.cli.standalone.context import StoreAccess
from matriarch.common.cancellation import in_thread
from matriarch.common.console import warn
from matriarch.common.errors import Corrupt, MatriarchError
from matriarch.local.ownership.backups import own_backups, read_details
from matriarch.local.ownership.folder import identify
from matriarch.local.server_facts import archive_server
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.generations import list_generations
from matriarch.repository.manifest_body import Body
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.names import parse_timestamp
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store

_RECENT = timedelta(hours=1)
_MAX_LAG = timedelta(minutes=5)  # An archive that is further behind another store's has stopped.


@dataclass(frozen=True, slots=True)
class ServerArchive:
    store: StoreSpec
    folder: StoreSpec  # one of the store's generations
    system: str
    until: datetime
    keys: tuple[Kek, ...] = field(repr=False)


def expected_databases(access: StoreAccess, named: Sequence[str] | None) -> tuple[str, ...]:
    """Return the databases that were named, or else the project's. A target's URL may have a new name, for a copy."""
    subject = access.project_subject
    return tuple(named or (subject if isinstance(subject, tuple) else ()))


def find_archives(access: StoreAccess, databases: Sequence[str]) -> list[ServerArchive]:
    """Return the archives that have these databases, starting with the one that ends last. This blocks.

    The operator's archives are left out. Of several stores, those that do not respond are skipped.
    """
    archives = []
    for spec in access.specs:
        try:
            archives += _archives_in(access, spec, databases)
        except MatriarchError as error:
            if len(access.specs) == 1:
                raise
            if isinstance(error, Corrupt):  # `choose_store` reports a store that does not respond.
                warn(f"The WAL archive of a store is skipped: {error}")
    return sorted(archives, key=lambda archive: archive.until, reverse=True)


def _archives_in(access: StoreAccess, spec: StoreSpec, databases: Sequence[str]) -> list[ServerArchive]:
    root = access.open_promptly(spec)
    root.check()
    archives = []
    for folder in list_generations(spec, root):
        store = access.open_promptly(folder)
        if (base := _newest_base(store)) is None or base.origin.cluster is not None:
            continue
        # With a key, an unencrypted archive counts as forged, so there must be none if that is allowed.
        keys = () if base.encryption is None and not access.encrypts else access.keys
        # Another generation may be of another project's server.
        has_own_backups = _has_logical_backup(store, access.keys, databases)
        if not has_own_backups and not _is_in_base_backup(store, keys, databases):
            continue
        if (until := restorable_until(store, keys)) is not None:
            archives.append(ServerArchive(spec, folder, base.origin.system_identifier, until, keys))
        else:
            warn(f"The WAL archive in {store.address} is not used: it has no good base backup that this key opens.")
    return archives


def _newest_base(store: Store) -> Body | None:
    if not has_archive(store):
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


def is_newer_than_backups(access: StoreAccess, archive: ServerArchive, databases: Sequence[str]) -> bool:
    """Return whether the archive ends after the newest logical backup of any store. This blocks."""
    own = own_backups(tuple(databases), access.keys)
    for store, manifest in access.history:
        if manifest.body.kind == "logical" and own.includes(store, manifest):
            return archive.until > parse_timestamp(manifest.body.started)
    return True


def is_in_use(access: StoreAccess, archive: ServerArchive, databases: Sequence[str]) -> bool:
    """Return False for an archive that was switched off. A running one may end just before a logical backup."""
    return datetime.now(UTC) - archive.until < _RECENT or is_newer_than_backups(access, archive, databases)


async def archive_recent_commits(access: StoreAccess, archive: ServerArchive, url: str) -> CaughtUp | None:
    """A failure is only a warning, because what is already archived can still be restored."""
    try:
        return await catch_up(archive_server(url), archive.folder, archive.keys, access.stop)
    except MatriarchError as error:
        warn(f"The server's newest commits could not be archived first. {error}")
        return None


async def find_own_archive(access: StoreAccess, url: str) -> ServerArchive | None:
    """Return the archive that the server at `url` continues. Of several, it is the one that goes back furthest."""
    archives = await in_thread(lambda: find_archives(access, ()))
    if not archives:
        return None
    system = (await identify(url)).system_identifier
    by_store: dict[str, ServerArchive] = {}
    for archive in archives:
        if archive.system == system:  # A store's older folders have a history that the server has left.
            by_store.setdefault(access.open_promptly(archive.store).address, archive)
    own = list(by_store.values())
    if len(own) < 2:
        return next(iter(own), None)
    current = [archive for archive in own if own[0].until - archive.until < _MAX_LAG]
    return await in_thread(lambda: min(current, key=lambda archive: _first_base_time(access, archive)))


def _first_base_time(access: StoreAccess, archive: ServerArchive) -> datetime:
    manifests = ManifestIndex(access.open_promptly(archive.folder)).walk()
    times = (parse_timestamp(manifest.body.finished) for manifest in manifests if manifest.body.physical)
    return min(times, default=archive.until)
