"""List the chains of change sets in a store, without reading the change sets."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.backup.sqlite.pages.states import describe_bad_base, is_good_base
from matriarch.decide.sqlite.pages import Chain, Period
from matriarch.repository import page_chains
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.stores.base import Store


@dataclass(frozen=True, slots=True)
class ListedChain:
    backup: str  # the name of its base
    chain: Chain
    periods: tuple[Period, ...]  # none if the base is bad
    bad_key: str | None
    fault: str


def list_chains(store: Store) -> list[ListedChain]:
    """Return the chains of one generation, oldest first."""
    listed = []
    for manifest in filter(None, map(ManifestIndex(store).get, page_chains.backups_with_chains(store))):
        body = manifest.body
        is_good = is_good_base(store, manifest)
        for chain in page_chains.read_base(store, manifest).chains:
            if is_good:
                listed.append(ListedChain(body.name, chain, chain.periods, chain.bad_key, chain.fault))
            else:
                listed.append(ListedChain(body.name, chain, (), body.object.path, describe_bad_base(manifest)))
    return sorted(listed, key=lambda each: each.chain.start)
