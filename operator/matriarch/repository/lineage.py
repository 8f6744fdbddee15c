"""Chains of incremental backups, and the race between deleting a parent and creating its child.

Both sides write before they check. An incremental backup writes its marker, which names the parent, and then checks for
the parent's tombstone. It checks once more after writing its manifest. A deletion writes the tombstone and then checks
for markers and manifests that name the backup. In any order, at least one side sees the other and backs off.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator

from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.chain import children_first
from matriarch.repository import catalog, manifest_reader
from matriarch.repository.catalog import Catalog
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import FullManifest, Manifest, OpenedManifest
from matriarch.repository.manifest_body import Body, Lineage
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.stores.base import Store


def links(
    store: Store, opened: OpenedManifest, keys: Iterable[Kek], backups: catalog.Catalog | None = None
) -> Iterator[OpenedManifest]:
    """Yield the backup and then its ancestors down to the full backup, verifying each link.

    Raises Corrupt (ObjectMissing, ManifestCorrupt), naming the bad link, and Refused (WrongKey).
    """
    yield opened
    ancestry = _lineage(opened.body)
    if ancestry is None or ancestry.parent is None:
        return
    keys = tuple(keys)
    manifests = backups or ManifestIndex(store)
    passed = {opened.body.id}
    while ancestry is not None and ancestry.parent is not None:
        name = opened.body.name
        parent = manifests.get(ancestry.parent)
        broken = {b.id: b for b in manifests.broken}
        if ancestry.parent in broken:
            raise Corrupt(
                f"{name} depends on {ancestry.parent}: {broken[ancestry.parent].error}", reason=Reason.MANIFEST_CORRUPT
            )
        if parent is None or ancestry.parent in passed:
            raise Corrupt(
                f"{name} cannot be restored: it depends on {ancestry.parent}, which is missing from "
                f"{store.address}. Choose a backup from another chain.",
                reason=Reason.OBJECT_MISSING,
            )
        if parent.sha256 != ancestry.parent_sha256:
            raise Corrupt(
                f"{name} depends on {ancestry.parent}, whose manifest has been replaced.",
                reason=Reason.MANIFEST_CORRUPT,
            )
        opened = manifest_reader.open_manifest(store, parent, keys)
        passed.add(ancestry.parent)
        yield opened
        ancestry = _lineage(opened.body)


def _lineage(body: Body) -> Lineage | None:
    return body.physical.lineage if body.physical is not None else None


def is_being_deleted(store: Store, manifest: Manifest) -> bool:
    """Return whether the backup has a tombstone, which means that its deletion has started."""
    return store.get(catalog.tombstone_key(manifest)) is not None


def is_parent_intact(store: Store, parent: Manifest) -> bool:
    """Return whether `parent` is unchanged and not being deleted. Call this after writing the child's marker."""
    raw = store.get(parent.key)
    return raw is not None and hashlib.sha256(raw).hexdigest() == parent.sha256 and not is_being_deleted(store, parent)


def find_dependent(store: Store, backup: str, known: Catalog | None = None) -> str | None:
    """Return the key of a marker or manifest whose parent is `backup`, or None.

    Of the manifests in `known`, only its children are read again. An unreadable manifest counts as a child.
    """
    now = store.now()
    for entry in list(store.list("running")):
        if now - entry.modified <= catalog.STALE_AFTER and _parent_named_in(store.get(entry.key)) == backup:
            return entry.key
    children = [manifest.key for manifest in known.manifests if manifest.body.parent == backup] if known else []
    for key in children + catalog.unknown_manifests(store, known):
        if (raw := store.get(key)) is None:
            continue
        try:
            if FullManifest.parse(raw, where=key).body.parent == backup:
                return key
        except (Corrupt, Refused):
            return key
    return None


def _parent_named_in(marker: bytes | None) -> str | None:
    try:
        return str(json.loads(marker or b"{}").get("parent"))
    except (ValueError, AttributeError, RecursionError):
        return None


def delete(store: Store, manifest: Manifest, known: Catalog | None = None) -> None:
    """Delete a backup. If another depends on it, change nothing and raise Refused (NeededByIncrement)."""

    def recheck() -> None:
        if (who := find_dependent(store, manifest.body.id, known)) is not None:
            raise Refused(
                f"Cannot delete {manifest.body.name}: {who} depends on it. Delete its incremental backups first.",
                reason=Reason.NEEDED_BY_INCREMENT,
            )

    catalog.delete_backup(store, manifest, recheck if manifest.body.kind == "physical" else None, known)


def deletion_order(ids: Iterable[str], backups: Catalog) -> tuple[str, ...]:
    """Sort backups for deletion, children before their parents."""
    return children_first(tuple(ids), backups.parents)
