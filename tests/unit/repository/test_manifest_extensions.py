"""What lies beside a manifest's body: older programs pass over it, and it is proven like the body."""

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
from tests.unit.support.stored_backups import KEY, add, store

__all__ = ["store"]

XID = (1 << 32) + 7
TOLD = {"0000000100000000010000280000000002000028": "ab" * 32}


@pytest.mark.parametrize("key", [None, KEY])
def test_it_is_read_and_proven(store: LocalDirectory, key: Kek | None) -> None:
    opened = manifest_reader.open_manifest(store, add(store, 1, key=key), [KEY])
    made = write(opened.body, opened.details, opened.dek, next_xid=XID, summaries=TOLD, architecture="arm64")
    store.put(made.key, made.raw)
    (listed,) = catalog.read_catalog(store).manifests
    assert (listed.next_xid, listed.summaries, listed.architecture) == (XID, TOLD, "arm64")
    assert manifest_reader.open_manifest(store, listed, [KEY]).body == made.body

    outer = json.loads(made.raw)
    more = {"next_xid": 7, "later": "a field of another program"}
    outer["more"]["body"] = more
    with pytest.raises(Corrupt, match="changed after it was written"):
        FullManifest.parse(canonical(outer), where=made.key)
    outer["more"]["sha256"] = hashlib.sha256(canonical(more)).hexdigest()
    forged = FullManifest.parse(canonical(outer), where=made.key)
    assert forged.next_xid == 7
    if key is not None:
        with pytest.raises(Corrupt, match="failed authentication"):
            forged.open([KEY])


def test_without_it_a_manifest_is_what_it_was(store: LocalDirectory) -> None:
    made = add(store, 1)
    assert json.loads(catalog.load_full_manifest(store, made).raw).keys() == {"body", "sha256", "hmac"}
    assert (made.next_xid, made.summaries) == (None, {})


@pytest.mark.parametrize("more", [None, 7, "s", [], {}, {"body": []}, {"body": {}}, {"body": {"next_xid": "7"}}])
def test_something_else_in_its_place_is_damage(store: LocalDirectory, more: object) -> None:
    made = catalog.load_full_manifest(store, add(store, 1))
    with pytest.raises(Corrupt, match="damaged"):
        FullManifest.parse(canonical(json.loads(made.raw) | {"more": more}), where=made.key)
