"""Read every change set of a folder, and check that each is authentic and follows its predecessor."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass, replace

from matriarch.backup.sqlite.pages.change_set import DamagedChangeSet, replay
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth
from matriarch.decide.sqlite.pages import Chain
from matriarch.repository import manifest_reader, page_chains, page_damage
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import Manifest, OpenedManifest
from matriarch.repository.stores.base import Store


@dataclass(frozen=True, slots=True)
class ChainVerification:
    backup: str
    chain: Chain  # with the damage that was found
    fault: str | None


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
            if (result := _verify_chain(store, base, chain, tracker, stop)) is not None:
                yield result


def _verify_chain(
    store: Store, base: OpenedManifest, chain: Chain, tracker: ProgressTracker, stop: StopFlag
) -> ChainVerification | None:
    """Record the result, or return None if retention has just deleted the chain.

    A change set that is recorded as damaged is read too, so that a repair clears the record.
    """
    stored = chain.before_gap
    tracker.step("Checking changes", bytes_total=sum(change_set.stored_size for change_set in stored))
    passed = 0
    failure = None
    try:
        with closing(replay(store, base, stored, None, stop)) as checked:
            for change_set, _ in checked:
                tracker.add(change_set.stored_size)
                passed += 1
    except DamagedChangeSet as error:
        if error.reason == Reason.OBJECT_MISSING and page_chains.last_write(store, base.body.id) is None:
            return None
        failure = str(error)
    has_gap = replace(chain, damage=None).bad_key is not None
    chain = page_damage.record_check(store, chain, Depth.READ, passed, has_failed=failure is not None or has_gap)
    is_first_fault = failure is not None and passed == len(chain.intact)
    return ChainVerification(base.body.name, chain, failure if is_first_fault else chain.fault or None)
