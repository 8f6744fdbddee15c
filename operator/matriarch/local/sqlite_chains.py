"""List the chains of change sets in a store, without reading the change sets."""

from __future__ import annotations

from matriarch.decide.sqlite.pages import Chain
from matriarch.repository import page_chains
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.stores.base import Store


def list_chains(store: Store) -> list[tuple[str, Chain]]:
    """Return each chain with the name of its base, oldest first."""
    manifests = filter(None, map(ManifestIndex(store).get, page_chains.backups_with_chains(store)))
    chains = [(base.body.name, each) for base in manifests for each in page_chains.read_base(store, base).chains]
    return sorted(chains, key=lambda pair: pair[1].start)
