"""Read every change set of a folder, and check that each is authentic and follows its predecessor."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime

from matriarch.backup.sqlite.pages.change_set import DamagedChangeSet, replay
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.decide.sqlite.pages import Chain
from matriarch.repository import manifest_reader, page_chains
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import Manifest, OpenedManifest
from matriarch.repository.stores.base import Store


@dataclass(frozen=True, slots=True, kw_only=True)
class ChainVerification:
    backup: str
    chain: Chain
    verified: int = 0  # change sets
    restorable_until: datetime | None = None
    bad_key: str | None = None
    fault: str | None = None


def verify_chains(
    store: Store, manifests: Iterable[Manifest], keys: tuple[Kek, ...], tracker: ProgressTracker, stop: StopFlag
) -> Iterator[ChainVerification]:
    """Verify the chains of these backups, which the caller has found intact."""
    with_chains = set(page_chains.backups_with_chains(store))
    for manifest in manifests:
        if manifest.body.id not in with_chains:
            continue
        try:
            base = manifest_reader.open_manifest(store, manifest, keys)
        except (Corrupt, Refused):  # The verification of the backup reports that.
            continue
        for chain in page_chains.read_base(store, manifest).chains:
            result = _verify_chain(store, base, chain, tracker, stop)
            if result.fault is None or page_chains.last_write(store, base.body.id):  # Retention may have deleted it.
                yield result


def _verify_chain(
    store: Store, base: OpenedManifest, chain: Chain, tracker: ProgressTracker, stop: StopFlag
) -> ChainVerification:
    tracker.step("Checking changes", bytes_total=sum(change_set.stored_size for change_set in chain.intact))
    try:
        with closing(replay(store, base, chain.intact, None, stop)) as checked:
            for change_set, _ in checked:
                tracker.add(change_set.stored_size)
    except DamagedChangeSet as error:
        return ChainVerification(
            backup=base.body.name,
            chain=chain,
            verified=error.position,
            restorable_until=chain.intact[error.position - 1].time if error.position else None,
            bad_key=chain.intact[error.position].key,
            fault=str(error),
        )
    return ChainVerification(
        backup=base.body.name,
        chain=chain,
        verified=len(chain.intact),
        restorable_until=chain.restorable_until,
        bad_key=chain.missing,
        fault=None if chain.missing is None else "The change set is missing.",
    )
