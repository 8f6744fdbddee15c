"""List, find and delete the backups in a store, and sweep up after failed ones.

Only manifests define backups: a data object without a manifest is not a backup. Anything that the catalog does not
understand is reported and never deleted.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cached_property
from itertools import takewhile
from typing import Literal

from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.repository import names, page_chains
from matriarch.repository.manifest import FullManifest, Manifest
from matriarch.repository.manifest_body import MAX_CLOCK_ERROR
from matriarch.repository.manifest_cache import download_manifest
from matriarch.repository.manifest_index import NEIGHBORS, BrokenManifest, ManifestIndex, id_in_key, sequence_in_key
from matriarch.repository.stores.base import ObjectExists, Store, delete_all

DATA = ("logical", "physical")  # folders that hold data objects
CHECKS = "checks"  # see `failed_checks.py`
PINS = "pins.json"  # see `pins.py`
# The keys and folders that are always written in a single request. Any other unfinished upload may still be running,
# and may belong to another program or to a repository in a nested prefix.
RECORDS = (
    "owner.json",
    PINS,
    "probe:",  # a local directory's test of file names
    f"{CHECKS}/",
    "expire/",
    "expiring/",
    "generations/",
    "idle/",
    "keys/",
    "manifests/",
    "open/",
    "restore-points/",
    "running/",
    "tended/",
    "tombstones/",
    "wal/",
)
Kind = Literal["logical", "physical"]
STALE_AFTER = timedelta(minutes=15)  # a running backup renews its marker every minute; an older marker means it died
ORPHAN_AFTER = timedelta(hours=48)  # age at which leftovers without a marker are swept; a running backup has a marker

BackupFilter = Callable[[Store, Manifest], bool]
"""Selects the backups of one database, in a folder that several may share."""


def every_backup(_store: Store, _manifest: Manifest) -> bool:
    return True


@dataclass(frozen=True)
class Catalog:
    """The manifests of a store, newest first and without their details (see `load_full_manifest`).

    `broken` lists those that are damaged or have a newer format.
    """

    manifests: tuple[Manifest, ...]
    broken: tuple[BrokenManifest, ...]

    @classmethod
    def of(cls, index: ManifestIndex, keys: Iterable[str]) -> Catalog:
        manifests = sorted(index.read(keys), key=lambda m: (m.body.sequence, m.body.finished), reverse=True)
        return cls(tuple(manifests), tuple(sorted(index.broken, key=lambda broken: broken.key)))

    @cached_property
    def _by_id(self) -> dict[str, Manifest]:
        return {m.body.id: m for m in self.manifests}

    @cached_property
    def keys(self) -> frozenset[str]:
        return frozenset(m.key for m in self.manifests)

    def get(self, backup_id: str) -> Manifest | None:
        return self._by_id.get(backup_id)

    @property
    def parents(self) -> dict[str, str | None]:
        return {m.body.id: m.body.parent for m in self.manifests}

    @property
    def newest_sequence(self) -> int:
        """The highest sequence number in use, including those in the keys of broken manifests."""
        used = [m.body.sequence for m in self.manifests]
        used += [sequence_in_key(b.key) for b in self.broken]
        return max(used, default=0)


def read_catalog(store: Store, id_filter: Callable[[str], bool] = lambda _: True) -> Catalog:
    """Read the manifests whose IDs pass `id_filter` and check them for damage. This needs no encryption key."""
    index = ManifestIndex(store)
    return Catalog.of(index, (key for key in index.keys if id_filter(id_in_key(key))))


class ManifestChanged(Unavailable):
    """A manifest was deleted or replaced after it was read."""


def load_full_manifest(store: Store, manifest: Manifest) -> FullManifest:
    """Load the full manifest for a catalog entry. Raises ManifestChanged."""
    if isinstance(manifest, FullManifest):
        return manifest
    raw = download_manifest(store, manifest.key)
    if raw is None or hashlib.sha256(raw).hexdigest() != manifest.sha256:
        change = "deleted" if raw is None else "replaced"
        raise ManifestChanged(
            f"The manifest {manifest.key} was {change} during this operation; try again.",
            reason=Reason.STORE_UNAVAILABLE,
        )
    return FullManifest.parse(raw, where=manifest.key)


def newest(store: Store) -> tuple[int, str | None]:
    """Return the highest sequence number and the SHA-256 of its manifest or tombstone, to which the next one chains."""
    keys = ManifestIndex(store).keys[:NEIGHBORS]
    highest = max(map(sequence_in_key, keys), default=0)
    keys += [entry.key for entry in store.list("tombstones", after=f"tombstones/{highest:010d}")]
    last = max(filter(sequence_in_key, keys), key=lambda key: (sequence_in_key(key), key), default=None)
    if last is None:
        return 0, None
    raw = store.get(last)
    return sequence_in_key(last), None if raw is None else hashlib.sha256(raw).hexdigest()


def find(store: Store, selector: str, kind: Kind | None = None, among: BackupFilter = every_backup) -> FullManifest:
    """Return the backup that `selector` names (see `names.find`). `kind` and `among` narrow down `latest`.

    A damaged backup is an error; there is no fallback to another one. Raises Refused (BackupNotFound, BackupAmbiguous,
    ManifestMissing) and Corrupt (ManifestCorrupt).
    """
    exact = names.parse(selector)
    backup_id = exact.id if exact else selector
    index = ManifestIndex(store)

    def may_be_latest(manifest: Manifest) -> bool:
        return kind in (None, manifest.body.kind) and among(store, manifest)

    catalog = Catalog.of(index, _keys_to_search(index, selector, may_be_latest))
    selected = [m for m in catalog.manifests if selector != "latest" or among(store, m)]
    newest_sequence = selected[0].body.sequence if selected else 1
    for broken in reversed(catalog.broken):
        may_be_newest = sequence_in_key(broken.key) >= newest_sequence  # Its database is unknown.
        if broken.id == backup_id or (selector == "latest" and may_be_newest):
            raise broken.error
    if catalog.manifests and not selected:
        raise only_other_databases()
    if kind == "physical" and any(m.body.sqlite is not None for m in catalog.manifests):
        raise Refused(
            "The store holds SQLite backups, which cannot become a PostgreSQL data directory. Restore one to a file, "
            "such as file:./dev.db; `matriarch move` then copies its data into PostgreSQL.",
            reason=Reason.WRONG_ENGINE,
        )
    eligible = [m for m in selected if selector != "latest" or kind in (None, m.body.kind)]
    if not eligible and catalog.manifests:
        raise Refused(f"The store holds no complete {kind} backup.", reason=Reason.BACKUP_NOT_FOUND)
    if selector == "latest":
        eligible = without_wrong_dates(eligible)
    candidates = [names.BackupCandidate(m.name, m.body.resource) for m in eligible]
    try:
        name = names.find(selector, candidates)
    except Refused as error:
        if error.reason == Reason.BACKUP_NOT_FOUND and _has_object(store, backup_id):
            raise Refused(
                f"{selector} has data in the store but no manifest: it was never completed, or its manifest was "
                "deleted. It cannot be trusted; choose another backup.",
                reason=Reason.MANIFEST_MISSING,
            ) from None
        raise
    manifest = next(m for m in catalog.manifests if m.name == name)
    if kind not in (None, manifest.body.kind):
        destination = "into an empty directory" if manifest.body.kind == "physical" else "into a running server"
        raise Refused(
            f"{manifest.body.name} is a {manifest.body.kind} backup and must be restored {destination}.",
            reason=Reason.BAD_SPEC,
        )
    return load_full_manifest(store, manifest)


def find_all(
    store: Store, known: Catalog, selectors: Iterable[str], among: BackupFilter = every_backup
) -> dict[str, Manifest]:
    """Like `find`, by ID. An exact name or ID in `known` costs no request."""
    ids = Counter(manifest.body.id for manifest in known.manifests) + Counter(broken.id for broken in known.broken)
    exact = {
        name: manifest
        for manifest in known.manifests
        if ids[manifest.body.id] == 1
        for name in (manifest.body.id, manifest.body.name, manifest.body.file)
    }
    manifests = (exact.get(selector) or find(store, selector, among=among).light for selector in selectors)
    return {manifest.body.id: manifest for manifest in manifests}


def unknown_manifests(store: Store, known: Catalog | None) -> list[str]:
    """Return the keys of the manifests that `known` lacks or could not read. This lists only the newest ones."""
    if known is None:
        return [entry.key for entry in store.list("manifests")]
    start = max(0, known.newest_sequence - NEIGHBORS)  # A backup can complete after one with a higher number.
    listed = {entry.key for entry in store.list("manifests", after=f"manifests/{start:010d}")}
    return sorted(listed.union(broken.key for broken in known.broken) - known.keys)


def without_wrong_dates(newest_first: Sequence[Manifest]) -> list[Manifest]:
    """Leave out the backups that are dated in the future, if a later one is not. They would pass for the newest."""
    limit = datetime.now(UTC) + MAX_CLOCK_ERROR
    kept = []
    has_correct_successor = False
    for manifest in newest_first:
        is_correct = manifest.name.started <= limit
        if is_correct or not has_correct_successor:
            kept.append(manifest)
        has_correct_successor |= is_correct
    return kept


def only_other_databases() -> Refused:
    return Refused(
        "The store has no backup of this database, only of others. Take one with `matriarch backup`. If the database "
        "was renamed, choose an earlier one from `matriarch backups` with --backup.",
        reason=Reason.BACKUP_NOT_FOUND,
    )


def _keys_to_search(index: ManifestIndex, selector: str, may_be_latest: Callable[[Manifest], bool]) -> set[str]:
    """Return the keys of the manifests that `selector` may name. Only a resource's name needs all of them."""
    exact = names.parse(selector)
    backup_id = exact.id if exact else selector
    named = {key for key in index.keys if id_in_key(key) == backup_id}
    if exact or named:
        return {*named, *index.keys[:1]}  # An error names the newest.
    keys = set(index.keys[:NEIGHBORS])
    if selector == "latest":
        last_start = ""
        for manifest in index.walk():
            if manifest.body.finished < last_start:
                break
            keys.add(manifest.key)
            if may_be_latest(manifest):
                last_start = max(last_start, manifest.body.started)
        return keys
    if (day := names.day_of(selector)) is not None:
        nearby = index.walk(index.keys_from(lambda manifest: manifest.body.started[:10] <= day))
        on_day = list(takewhile(lambda manifest: manifest.body.finished >= day, nearby))
        with contextlib.suppress(Refused):
            names.find(selector, [names.BackupCandidate(m.name, m.body.resource) for m in on_day])
            return keys | {manifest.key for manifest in on_day}
    return set(index.keys)


def _has_object(store: Store, backup_id: str) -> bool:
    return any(_backup_of(e.key) == backup_id for folder in DATA for e in store.list(folder))


def _backup_of(key: str) -> str | None:
    """Return the ID of the backup that owns a data object, or None for an unrecognized key."""
    parts = key.split("/")
    if parts[0] == "physical" and len(parts) == 3:
        return parts[1]
    name = names.parse(parts[1]) if len(parts) in (2, 3) else None
    return name.id if name is not None else None


def is_complete(store: Store, manifest: Manifest) -> bool:
    """Return whether the backup's objects exist with the expected sizes. Their content is not read."""
    body = manifest.body
    if body.beside is None:
        return store.size(body.object.path) == body.object.stored_size
    sizes = {e.key: e.size for e in store.list(folder_of(manifest))}
    first = sizes.pop(body.object.path, None)
    return first == body.object.stored_size and (len(sizes), sum(sizes.values())) == body.beside


def complete_backups(store: Store, catalog: Catalog) -> set[str]:
    """Return the keys of the manifests that pass `is_complete`, from one listing of all data."""
    first_sizes: dict[str, int | None] = {manifest.body.object.path: None for manifest in catalog.manifests}
    counts = Counter[str]()
    sizes = Counter[str]()
    for entry in (entry for folder in DATA for entry in store.list(folder)):
        if entry.key in first_sizes:
            first_sizes[entry.key] = entry.size
        else:
            folder = "/".join(entry.key.split("/")[:2])
            counts[folder] += 1
            sizes[folder] += entry.size
    return {
        manifest.key
        for manifest in catalog.manifests
        if first_sizes[manifest.body.object.path] == manifest.body.object.stored_size
        and manifest.body.beside in (None, (counts[folder_of(manifest)], sizes[folder_of(manifest)]))
    }


def folder_of(manifest: Manifest) -> str:
    return manifest.body.object.path.rpartition("/")[0]


def marker_key(backup_id: str) -> str:
    """Return the key of the marker that protects a running backup's objects from `sweep`."""
    return f"running/{backup_id}.json"


def check_key(manifest: Manifest) -> str:
    return f"{CHECKS}/{manifest.body.id}.json"


def tombstone_key(manifest: Manifest) -> str:
    return f"tombstones/{manifest.key.rpartition('/')[2]}"


def delete_backup(
    store: Store, manifest: Manifest, recheck: Callable[[], None] | None = None, known: Catalog | None = None
) -> None:
    """Write a tombstone, then delete the manifest, then the data. An interruption never leaves a partial backup.

    `recheck` is called once the tombstone exists. If it raises Refused, the tombstone is removed and the backup stays.
    Added key slots are never deleted: they are tiny, and a manifest could name those of another backup or of the
    archive. A recent catalog in `known` saves a listing of all manifests.
    """
    tombstone = tombstone_key(manifest)
    with contextlib.suppress(ObjectExists):  # written by an earlier attempt
        store.put(tombstone, load_full_manifest(store, manifest).raw, if_absent=True)
    if recheck is not None:
        try:
            recheck()
        except Refused:
            store.delete(tombstone)
            raise
    store.delete(manifest.key)
    others = {*unknown_manifests(store, known), *(known.keys if known else ())} - {manifest.key}
    if any(store.size(key) is not None for key in others if id_in_key(key) == manifest.body.id):
        return  # another manifest has the same ID; the data is deleted with the last one
    store.delete(manifest.body.object.path)
    if manifest.body.sqlite is not None:
        page_chains.delete_chains(store, manifest.body.id)
    if manifest.body.beside is not None:
        delete_all(store, [entry.key for entry in store.list(folder_of(manifest))])
    if store.size(check_key(manifest)) is not None:  # a versioned bucket would keep a marker for every deletion
        store.delete(check_key(manifest))


def _referenced_keys(catalog: Catalog) -> set[str]:
    """Return the object keys and folders that the manifests refer to.

    A single-object backup is matched by exact key, because another attempt may have left an object with another name.
    """
    return {m.body.object.path if m.body.beside is None else folder_of(m) for m in catalog.manifests}


def _is_referenced(referenced: set[str], key: str) -> bool:
    return key in referenced or key.rpartition("/")[0] in referenced


def _is_record(key: str) -> bool:
    # A nested repository's prefix can have the name of a record folder, as in `keys/logical/...`.
    is_backup_data = any(f"/{folder}/" in key for folder in DATA)
    return key.startswith(RECORDS) and not is_backup_data


def _may_have_leftovers(store: Store) -> bool:
    """Return False if the listings alone show one object or folder for each manifest, and nothing else."""
    stored = {"/".join(e.key.split("/")[:2]): _backup_of(e.key) for folder in DATA for e in store.list(folder)}
    listed = Counter(map(id_in_key, ManifestIndex(store).keys))
    without_manifest = Counter(filter(None, stored.values())) - listed
    return bool(without_manifest) or any(store.unfinished())


def sweep(store: Store, lacks: Callable[[Catalog], bool] | None = None, known: Catalog | None = None) -> list[str]:
    """Delete the leftovers of failed backups and return their keys.

    A leftover is an unfinished upload, or an object under logical/ or physical/, that no manifest refers to. If its
    marker is stale or its backup has a tombstone, it is deleted after STALE_AFTER, as is a record that a killed writer
    left half written. Other leftovers are deleted after ORPHAN_AFTER. Running backups are not touched, and nothing is
    deleted while a manifest is broken.

    `lacks` reports whether the store has lost manifests. Their data would look like leftovers, so nothing is deleted
    then. Without `lacks`, nothing is deleted by age alone. `known` is a catalog that the caller has just read.
    """
    now = store.now()
    marker_ages = {
        e.key.removeprefix("running/").removesuffix(".json"): now - e.modified for e in store.list("running")
    }
    if not marker_ages and not _may_have_leftovers(store):
        return []
    # A large backup has tens of thousands of objects, so keep only the unreferenced ones in memory.
    catalog = known or read_catalog(store)
    referenced = _referenced_keys(catalog)
    objects = [e for folder in DATA for e in store.list(folder) if not _is_referenced(referenced, e.key)]
    uploads = list(store.unfinished())
    if objects or uploads:  # their manifest may have been written in the meantime
        catalog = read_catalog(store)
        referenced = _referenced_keys(catalog)
    if catalog.broken or (lacks is not None and lacks(catalog)):
        return []
    complete = {m.body.id for m in catalog.manifests}
    tombstones = {id_in_key(e.key) for e in store.list("tombstones")}
    deleted: list[str] = []

    def is_abandoned(backup_id: str | None, age: timedelta) -> bool:
        if backup_id in marker_ages:
            return marker_ages[backup_id] > STALE_AFTER and age > STALE_AFTER
        return (lacks is not None and age > ORPHAN_AFTER) or (backup_id in tombstones and age > STALE_AFTER)

    for upload in uploads:
        age = now - upload.begun
        is_stale_record = _is_record(upload.key) and age > STALE_AFTER
        is_stale_change_set = page_chains.is_chain_key(upload.key) and age > ORPHAN_AFTER
        if is_abandoned(_backup_of(upload.key), age) or is_stale_record or is_stale_change_set:
            store.discard(upload)
            deleted.append(f"upload of {upload.key}")
    leftovers = []
    for entry in objects:
        owner = _backup_of(entry.key)
        if (
            owner is not None
            and not _is_referenced(referenced, entry.key)
            and is_abandoned(owner, now - entry.modified)
        ):
            leftovers.append(entry.key)
    delete_all(store, leftovers)
    deleted += leftovers
    for backup_id, age in marker_ages.items():
        if age > STALE_AFTER or backup_id in complete:
            store.delete(marker_key(backup_id))
    return deleted
