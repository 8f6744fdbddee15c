"""All backups of a cluster's folder, read to their last byte, and the small objects beside them.

Without its key a backup's first object is still compared with the digest in the manifest, and the others by their size.
"""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.workers import work
from matriarch.engines.postgresql.load import loader
from matriarch.engines.postgresql.recovery import unpacking
from matriarch.repository import catalog, lineage, manifest_reader, ownership
from matriarch.repository.catalog import Catalog
from matriarch.repository.crypto.format import canonical
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import FullManifest, Manifest
from matriarch.repository.stores.base import Store

UNOPENED = {
    Reason.KEY_MISSING: "encrypted, and no key was given",
    Reason.WRONG_KEY: "encrypted with a key that was not given",
    Reason.UNENCRYPTED: "not encrypted although a key was given, so that nothing proves who wrote it",
}
"""Why something is neither whole nor damaged, for all that can be said here."""
_AT_ONCE = 8  # small objects


@dataclass(frozen=True, slots=True)
class BackupVerification:
    """One backup and what is wrong with it, or why that cannot be said; neither: every byte is as it was written."""

    manifest: Manifest
    fault: str | None = None
    unopened: str | None = None

    @property
    def whole(self) -> bool:
        return self.fault is None and self.unopened is None


def read_all(
    store: Store,
    known: Catalog,
    keys: tuple[Kek, ...],
    allow_unencrypted: bool,
    tracker: ProgressTracker,
    stop: StopFlag,
) -> Iterator[BackupVerification]:
    """What increments build on first; without those that retention took meanwhile.

    Raises Unavailable when the store is away, which says nothing about a backup.
    """
    faults: dict[str, str | None] = {}
    for manifest in reversed(known.manifests):
        read = _read(store, known, manifest, keys, allow_unencrypted, tracker, stop)
        if read.fault is not None and store.get(manifest.key) is None:
            continue
        parent = lineage.parent_of(manifest.body)
        if read.fault is None and parent is not None and faults.get(parent) is not None:
            read = BackupVerification(manifest, f"it builds on {parent}, which is damaged")
        faults[manifest.body.id] = read.fault
        yield read


def _read(
    store: Store,
    known: Catalog,
    manifest: Manifest,
    keys: tuple[Kek, ...],
    allow_unencrypted: bool,
    tracker: ProgressTracker,
    stop: StopFlag,
) -> BackupVerification:
    try:
        try:
            opened = manifest_reader.open_trusted(store, manifest, keys, allow_unencrypted)
        except Refused as error:
            if error.reason not in UNOPENED:
                raise
            _compare_sealed(store, manifest, tracker, stop)
            return BackupVerification(manifest, unopened=UNOPENED[Reason(error.reason)])
        if opened.body.physical is None:
            loader.check_object(store, opened, tracker, stop)
        else:
            unpacking.verify(store, opened, tracker, stop, keys=keys, chain=False, known=known)
    except (Corrupt, Refused) as error:
        return BackupVerification(manifest, str(error))
    except Unavailable as error:
        return BackupVerification(manifest, not_given(store, error))
    return BackupVerification(manifest)


def not_given(store: Store, error: Unavailable) -> str:
    """The fault of one object that cannot be had, as on a disk with a bad sector. Raises `error` where it is the whole
    store that does not answer."""
    if error.reason == Reason.CANCELLED:
        raise error
    try:
        store.check()
    except MatriarchError:
        raise error from None
    return f"It cannot be read, and the store answers otherwise: {error}"


def _compare_sealed(store: Store, manifest: Manifest, tracker: ProgressTracker, stop: StopFlag) -> None:
    """Raises Corrupt."""
    wanted, digest = manifest.body.object, hashlib.sha256()
    tracker.step("Comparing", bytes_total=wanted.stored_size)
    with store.read(wanted.path) as pieces:
        for piece in pieces:
            stop.check()
            digest.update(piece)
            tracker.add(len(piece))
    if digest.hexdigest() != wanted.stored_sha256:
        raise Corrupt(f"The object {wanted.path} is not what was stored (SHA-256).", reason=Reason.OBJECT_CORRUPT)
    if not catalog.is_complete(store, manifest):
        raise Corrupt("An object of it is gone or has another size.", reason=Reason.OBJECT_MISSING)


def system_of(store: Store, known: Catalog) -> tuple[int | None, str | None]:
    """The database system of a folder, and what is wrong with the mark that names it: backups name it too."""
    named = Counter(m.body.origin.system_identifier for m in known.manifests)
    raw = store.get(ownership.OWNER)
    try:
        marked = json.loads(raw or b"")
        own = str(int(marked["system_identifier"]))
        whole = canonical(marked) == raw and marked.get("sha256") in (None, ownership.digest(marked))
        fault = None if whole else "it is not as it was written"
    except (ValueError, KeyError, TypeError, RecursionError):
        own, fault = None, "it is gone" if raw is None else "it cannot be read"
    if named and own not in named:
        fault = fault or f"it names system {own}, and the backups are of another one"
        own = named.most_common(1)[0][0]
    return (int(own) if own is not None and own.isdecimal() else None), fault


def read_small(store: Store, keys: tuple[Kek, ...], stop: StopFlag) -> dict[str, str]:
    """What is wrong with added key slots and with the manifests of deleted backups, by their keys in the store.

    A slot proves itself to the key that it is for; of others only the form is looked at.
    """
    given, found = {key.id: key for key in keys if key.opens}, dict[str, str]()

    def slot(key: str, raw: bytes) -> None:
        _, dek, name = key.split("/")
        value = json.loads(raw)
        if canonical(value) != raw or f"{value['kek']}.json" != name:
            raise Corrupt("it is not as it was written")
        if value["kek"] in given:
            given[value["kek"]].unwrap(dek, value)

    def tombstone(key: str, raw: bytes) -> None:
        manifest = FullManifest.parse(raw, where=f"manifests/{key.rpartition('/')[2]}")
        manifest_reader.open_manifest(store, manifest, keys)  # its seal is what no digest in it covers

    def one(_: int, item: tuple[str, Callable[[str, bytes], None]]) -> None:
        key, check = item
        try:
            if (raw := store.get(key)) is not None:
                check(key, raw)
        except Refused:
            return  # of a later version, or sealed for another key
        except (Corrupt, ValueError, KeyError, TypeError, RecursionError) as error:
            found[key] = str(error) if isinstance(error, Corrupt) else "it cannot be read"

    items = [(e.key, slot) for e in store.list("keys")] + [(e.key, tombstone) for e in store.list("tombstones")]
    work(items, _AT_ONCE, lambda: one, stop)
    return found
