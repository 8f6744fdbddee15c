"""Manifests opened by keys: whether a backup can be believed, and what it holds.

A key has its slot in the manifest, or beside it in the store when it came later.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.repository import catalog
from matriarch.repository.catalog import Catalog, whole
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import FullManifest, Manifest, OpenedManifest
from matriarch.repository.stores.base import Store

_KEK_ID = re.compile("[0-9a-f]{16}")
OF_KEYS = frozenset((Reason.WRONG_KEY, Reason.KEY_MISSING, Reason.VERSION_UNSUPPORTED))
"""Refusals of `open_manifest` that are not the store's."""


def open_manifest(store: Store, manifest: Manifest, keys: Iterable[Kek]) -> OpenedManifest:
    """Authenticate, with the manifest's own key slots and those that were added to the store later."""
    keys, manifest = tuple(keys), whole(store, manifest)
    encryption = manifest.body.encryption
    try:
        return manifest.open(keys)
    except Refused as error:
        if encryption is None or error.reason not in OF_KEYS:
            raise
    return manifest.open(keys, added_slots(encryption.dek, encryption.slots, keys, store.get))


def is_ours(store: Store, manifest: Manifest, keys: Iterable[Kek]) -> bool | None:
    """Whether a key says that a holder of it wrote this; None: no key here can say, for it is of another one, or in the
    clear where there is one. Of a key that only writes the id has to do.

    What the store refuses says nothing about the backup, and is raised: who deletes by the answer must not go on.
    """
    keys, encryption = tuple(keys), manifest.body.encryption
    if encryption is None and keys:
        return None
    named = {slot.get("kek") for slot in encryption.slots} if encryption is not None else set()
    if any(key.id in named and not key.opens for key in keys):
        return True
    try:
        open_manifest(store, manifest, keys)
    except Refused as error:
        if error.reason not in OF_KEYS:
            raise
        return None
    except Corrupt:
        return _says_itself(whole(store, manifest), keys)
    return True


def _says_itself(manifest: FullManifest, keys: tuple[Kek, ...]) -> bool | None:
    """As `is_ours`, whatever is wrong with the key slots that lie beside it in the store."""
    try:
        manifest.open(keys)
    except Refused:
        return None
    except Corrupt:
        return False
    return True


def open_own(store: Store, manifest: Manifest, key: Kek | None) -> OpenedManifest:
    """What an earlier attempt with the same key completed. One that was written for a public key stays unread: that it
    is there in whole is all that its writer may know. Raises as `open_manifest` does.
    """
    encryption = manifest.body.encryption
    slots = encryption.slots if encryption is not None else ()
    if key is not None and not key.opens and any(slot.get("kek") == key.id for slot in slots):
        return whole(store, manifest).unread()
    return open_manifest(store, manifest, [key] if key else [])


def added_slots(
    dek_id: str, own: Iterable[Mapping[str, Any]], keys: Iterable[Kek], read: Callable[[str], bytes | None]
) -> list[dict[str, Any]]:
    """The key slots that `read` finds in the store for those of `keys` that have none among an object's `own`.

    Raises Corrupt (ManifestCorrupt).
    """
    known = {slot.get("kek") for slot in own}
    found: list[dict[str, Any]] = []
    for key in keys:
        if key.id not in known and (text := read(slot_key(dek_id, key.id))) is not None:
            try:
                found.append(dict(json.loads(text)))
            except (ValueError, TypeError, RecursionError):
                raise Corrupt(
                    f"The key slot {slot_key(dek_id, key.id)} is damaged.", reason=Reason.MANIFEST_CORRUPT
                ) from None
    return found


def other_keys(store: Store, known: Catalog, keys: Iterable[Kek]) -> dict[str, int]:
    """Ids of the keys that backups need of which none of `keys` has a slot, with how many do; the five most needed.

    By names alone: nothing is opened, so that a key that only writes can say it too.
    """
    keys, found = tuple(keys), Counter[str]()
    for manifest in known.manifests if keys else ():
        if (encryption := manifest.body.encryption) is None:
            continue
        own = [slot.get("kek", "") for slot in encryption.slots]
        if not any(k.id in own or store.size(slot_key(encryption.dek, k.id)) is not None for k in keys):
            found[own[0] if own and _KEK_ID.fullmatch(own[0]) else "unknown"] += 1
    return dict(found.most_common(5))


def slot_key(dek_id: str, kek_id: str) -> str:
    return f"keys/{dek_id}/{kek_id}.json"


def find_trusted(
    store: Store, wanted: str, keys: tuple[Kek, ...], allow_unencrypted: bool, kind: catalog.Kind | None = "logical"
) -> OpenedManifest:
    """The backup that `wanted` names, as `open_trusted` gives it."""
    store.check()
    return open_trusted(store, catalog.find(store, wanted, kind), keys, allow_unencrypted)


def open_trusted(store: Store, manifest: Manifest, keys: tuple[Kek, ...], allow_unencrypted: bool) -> OpenedManifest:
    """The backup, its manifest authenticated.

    Whoever can write to the store could put a backup in the clear in the place of an encrypted one: with a key at
    hand such a one is only read when that is said. Raises Refused (Unencrypted, …), Corrupt.
    """
    opened = open_manifest(store, manifest, keys)
    if opened.dek is None and keys and not allow_unencrypted:
        raise Refused(
            f"A key was given, but {opened.body.name} is not encrypted, so nothing proves who wrote it; allow "
            "unencrypted backups if it was made so.",
            reason=Reason.UNENCRYPTED,
        )
    return opened
