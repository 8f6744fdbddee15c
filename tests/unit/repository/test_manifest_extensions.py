"""Test the extra fields beside a manifest's body.

Older releases ignore them, and they are authenticated like the body.
"""

from __future__ import annotations

import hashlib
import json

import pytest

from matriarch.common.errors import Corrupt
from matriarch.repository import catalog, manifest_reader
from matriarch.repository.crypto.format import canonical
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import FullManifest, write
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.stored_backups import KEY, add_backup, store

__all__ = ["store"]

XID = (1 << 32) + 7
SUMMARIES = {"0000000100000000010000280000000002000028": "ab" * 32}


@pytest.mark.parametrize("key", [None, KEY])
def test_extra_fields_are_read_and_authenticated(store: LocalDirectory, key: Kek | None) -> None:
    opened = manifest_reader.open_manifest(store, add_backup(store, 1, key=key), [KEY])
    manifest = write(opened.body, opened.details, opened.dek, next_xid=XID, summaries=SUMMARIES, architecture="arm64")
    store.put(manifest.key, manifest.raw)
    (listed,) = catalog.read_catalog(store).manifests
    assert (listed.next_xid, listed.summaries, listed.architecture) == (XID, SUMMARIES, "arm64")
    assert manifest_reader.open_manifest(store, listed, [KEY]).body == manifest.body

    outer = json.loads(manifest.raw)
    more = {"next_xid": 7, "later": "a field of another program"}
    outer["more"]["body"] = more
    with pytest.raises(Corrupt, match="changed after it was written"):
        FullManifest.parse(canonical(outer), where=manifest.key)
    outer["more"]["sha256"] = hashlib.sha256(canonical(more)).hexdigest()
    forged = FullManifest.parse(canonical(outer), where=manifest.key)
    assert forged.next_xid == 7
    if key is not None:
        with pytest.raises(Corrupt, match="failed authentication"):
            forged.open([KEY])


def test_manifest_without_extra_fields_keeps_its_format(store: LocalDirectory) -> None:
    manifest = add_backup(store, 1)
    assert json.loads(catalog.load_full_manifest(store, manifest).raw).keys() == {"body", "sha256", "hmac"}
    assert (manifest.next_xid, manifest.summaries) == (None, {})


@pytest.mark.parametrize("more", [None, 7, "s", [], {}, {"body": []}, {"body": {}}, {"body": {"next_xid": "7"}}])
def test_malformed_extra_fields_are_corruption(store: LocalDirectory, more: object) -> None:
    manifest = catalog.load_full_manifest(store, add_backup(store, 1))
    with pytest.raises(Corrupt, match="damaged"):
        FullManifest.parse(canonical(json.loads(manifest.raw) | {"more": more}), where=manifest.key)
