"""Verify every backup under a cluster's store prefix in full, and the small metadata objects beside them.

Without the key, a backup's first object is still checked against the digest in its manifest. Its other objects are
checked only by size.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from matriarch.backup.postgresql.recovery import unpacking
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.workers import work
from matriarch.decide.backup.failed_checks import Depth
from matriarch.repository import catalog, failed_checks, manifest_reader, ownership
from matriarch.repository.catalog import Catalog
from matriarch.repository.crypto.format import canonical
from matriarch.repository.crypto.keys import Kek, key_for_slot
from matriarch.repository.manifest import FullManifest, Manifest
from matriarch.repository.pipeline import check_stored
from matriarch.repository.stores.base import Store

UNOPENED = {
    Reason.KEY_MISSING: "encrypted, and no key was given",
    Reason.WRONG_KEY: "encrypted with a key that was not given",
    Reason.UNENCRYPTED: "not encrypted although a key was given, so it cannot be authenticated",
}
"""Reasons why a backup cannot be opened, so that it is not known to be either intact or damaged."""
_PARALLEL_READS = 8  # Number of small objects read concurrently.


@dataclass(frozen=True, slots=True)
class BackupVerification:
    """The result for one backup. It is intact if it has no `fault` and no reason why it stayed `unopened`."""

    manifest: Manifest
    fault: str | None = None
    unopened: str | None = None

    @property
    def whole(self) -> bool:
        return self.fault is None and self.unopened is None


def read_all(
    store: Store,
    backups: Catalog,
    keys: tuple[Kek, ...],
    allow_unencrypted: bool,
    tracker: ProgressTracker,
    stop: StopFlag,
) -> Iterator[BackupVerification]:
    """Verify each backup, parents before their incrementals. Skip backups that retention deleted in the meantime.

    Raises Unavailable if the store is unreachable, because that is no evidence of damage to a backup.
    """
    faults: dict[str, str | None] = {}
    for manifest in reversed(backups.manifests):
        result = verify_backup(store, backups, manifest, keys, allow_unencrypted, tracker, stop)
        if result.fault is not None and store.get(manifest.key) is None:
            continue
        parent = manifest.body.parent
        if result.fault is None and parent is not None and faults.get(parent) is not None:
            result = BackupVerification(manifest, f"it builds on {parent}, which is damaged")
        faults[manifest.body.id] = result.fault
        yield result


def verify_backup(
    store: Store,
    backups: Catalog,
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
            from matriarch.backup.postgresql.load import loader  # This would delay every physical restore.

            loader.check_object(store, opened, tracker, stop)
        else:
            unpacking.verify(store, opened, tracker, stop, keys=keys, chain=False, known=backups)
    except (Corrupt, Refused) as error:
        return BackupVerification(manifest, str(error))
    except Unavailable as error:
        return BackupVerification(manifest, describe_unreadable(store, error))
    return BackupVerification(manifest)


def describe_unreadable(store: Store, error: Unavailable) -> str:
    """Describe the fault of a single unreadable object, such as a file on a bad disk sector.

    Re-raises `error` if the whole store is unavailable or the operation was cancelled.
    """
    if error.reason == Reason.CANCELLED:
        raise error
    try:
        store.check()
    except MatriarchError:
        raise error from None
    return f"It cannot be read, although the store is reachable: {error}"


def _compare_sealed(store: Store, manifest: Manifest, tracker: ProgressTracker, stop: StopFlag) -> None:
    """Check a backup without its key: the first object by digest, the others by size. Raises Corrupt."""
    tracker.step("Comparing", bytes_total=manifest.body.object.stored_size)
    with failed_checks.recording(store, manifest, Depth.READ, is_complete=False):
        check_stored(store, manifest.body.object, tracker, stop)
        if not catalog.is_complete(store, manifest):
            raise Corrupt("One of its objects is missing or has the wrong size.", reason=Reason.OBJECT_MISSING)


def system_of(store: Store, backups: Catalog) -> tuple[int | None, str | None]:
    """Return the system identifier of a store prefix, and the fault of its owner marker, if any.

    The manifests record the identifier too. They take precedence if the marker is unreadable or matches none of them.
    """
    in_manifests = Counter(m.body.origin.system_identifier for m in backups.manifests)
    raw = ownership.read_claim(store)
    try:
        marker = json.loads(raw or b"")
        identifier = str(int(marker["system_identifier"]))
        is_intact = canonical(marker) == raw and marker.get("sha256") in (None, ownership.digest(marker))
        fault = None if is_intact else "it was altered"
    except (ValueError, KeyError, TypeError, RecursionError):
        identifier = None
        fault = "it is missing" if raw is None else "it cannot be read"
    if in_manifests and identifier not in in_manifests:
        fault = fault or f"it names database system {identifier}, but the backups belong to a different one"
        identifier = in_manifests.most_common(1)[0][0]
    return (int(identifier) if identifier is not None and identifier.isdecimal() else None), fault


def verify_metadata(store: Store, keys: tuple[Kek, ...], stop: StopFlag) -> dict[str, str]:
    """Verify added key slots and the tombstones of deleted backups. Return the faults by object key.

    A slot is authenticated only if its encryption key was given. For other slots, only the format is checked.
    """
    decrypting_keys = [key for key in keys if key.opens]
    faults = dict[str, str]()

    def check_slot(key: str, raw: bytes) -> None:
        _, dek, name = key.split("/")
        value = json.loads(raw)
        if canonical(value) != raw or f"{value['kek']}.json" != name:
            raise Corrupt("it was altered")
        if (kek := key_for_slot(decrypting_keys, value)) is not None:
            kek.unwrap(dek, value)

    def check_tombstone(key: str, raw: bytes) -> None:
        manifest = FullManifest.parse(raw, where=f"manifests/{key.rpartition('/')[2]}")
        # No digest in the manifest covers its HMAC, so check that too.
        manifest_reader.open_manifest(store, manifest, keys)

    def check_object(_: int, item: tuple[str, Callable[[str, bytes], None]]) -> None:
        key, check = item
        try:
            if (raw := store.get(key)) is not None:
                check(key, raw)
        except Refused:
            return  # Written by a later version, or encrypted with another key.
        except (Corrupt, ValueError, KeyError, TypeError, RecursionError) as error:
            faults[key] = str(error) if isinstance(error, Corrupt) else "it cannot be read"

    slots = [(entry.key, check_slot) for entry in store.list("keys")]
    tombstones = [(entry.key, check_tombstone) for entry in store.list("tombstones")]
    work(slots + tombstones, _PARALLEL_READS, lambda: check_object, stop)
    return faults
