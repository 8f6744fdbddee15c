"""Turn a downloaded backup into a later state, and prove that the result is a faithful copy."""

from __future__ import annotations

from contextlib import closing
from typing import IO

import apsw

from matriarch.backup.sqlite.pages.change_set import DamagedChangeSet, replay
from matriarch.backup.sqlite.pages.hashes import PageHashes
from matriarch.backup.sqlite.pages.states import StoredState
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth
from matriarch.decide.sqlite.pages import describe_fallback
from matriarch.repository import page_damage
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.pipeline import CHUNK, tracked
from matriarch.sql.sqlite import database


def apply_changes(
    state: StoredState, base: OpenedManifest, file: IO[bytes], tracker: ProgressTracker, stop: StopFlag
) -> None:
    """Apply the state's change sets to `file`, which holds the base and is open for reading too.

    Raises Corrupt, and records a damaged change set in the store.
    """
    change_sets = state.change_sets
    chain = state.state.chain
    assert chain is not None
    tracker.step("Replaying", bytes_total=sum(change_set.stored_size for change_set in change_sets))
    try:
        with closing(replay(state.store, base, change_sets, file, stop)) as applied:
            for change_set, head in applied:
                tracker.add(change_set.stored_size)
                expected = head
    except DamagedChangeSet as error:
        if error.reason != Reason.OBJECT_MISSING:  # Retention may be deleting the chain. A listing shows a loss.
            page_damage.record_check(state.store, chain, Depth.READ, error.position, has_failed=True)
        fallback = describe_fallback(state.reachable_before(error.position))
        raise Corrupt(f"{error} {fallback}", reason=error.reason) from error
    page_damage.record_check(state.store, chain, Depth.READ, len(change_sets), has_failed=False)
    file.flush()
    file.seek(0)
    tracker.step("Verifying", bytes_total=expected.page_count * expected.page_size)
    hashes = PageHashes.of_file(tracked(iter(lambda: file.read(CHUNK), b""), tracker, stop))
    if hashes.digest() != expected.digest:
        raise Corrupt(
            f"The restored pages do not match the digest in {change_sets[-1].key}. Choose an earlier target time.",
            reason=Reason.VERIFICATION_FAILED,
        )


def count_restored(connection: apsw.Connection, state: StoredState) -> dict[str, int]:
    """Return each table's rows. Raises Corrupt (VerificationFailed) unless the scan counted as many rows."""
    counts = database.row_counts(connection)
    rows = sum(counts.values())
    last = state.change_sets[-1]
    if rows != last.rows:
        raise Corrupt(
            f"The restored database has {rows} rows, but {last.key} records {last.rows}. Choose an earlier target "
            "time.",
            reason=Reason.VERIFICATION_FAILED,
        )
    return counts
