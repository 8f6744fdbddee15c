"""Find the states of a database in its stores. This reads listings and needs no key."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import islice

from matriarch.backup.continuous import StreamEnd
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.plural import counted
from matriarch.common.reasons import Reason
from matriarch.decide.backup.emptied import RowCount, find_current_emptying
from matriarch.decide.sqlite.pages import Base, ChangeSet, State, choose_state, format_time, last_reachable
from matriarch.repository import catalog, failed_checks, names, page_chains, page_damage
from matriarch.repository.history import Located
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_body import MAX_CLOCK_ERROR
from matriarch.repository.manifest_index import NEIGHBORS
from matriarch.repository.stores.base import Store

_MAX_BACKUPS = 4 * NEIGHBORS  # of all stores together
_COMPARED_BACKUPS = 1000  # for an emptied database
_BASES_WITH_CHAINS = 2  # of each store: a chain continues for a moment after the next backup has begun


@dataclass(frozen=True, slots=True)
class StoredState:
    """A state, and where to read it."""

    store: Store
    manifest: Manifest
    state: State
    bases: tuple[Base, ...]  # all that were considered

    @property
    def time(self) -> datetime:
        return self.state.time

    @property
    def change_sets(self) -> tuple[ChangeSet, ...]:
        return self.state.change_sets

    @property
    def description(self) -> str:
        return f"the state of {format_time(self.time)}" if self.change_sets else self.manifest.body.name

    def reachable_before(self, position: int) -> datetime | None:
        """Return the time of the last state that does without the change set at `position`."""
        if position:
            return self.change_sets[position - 1].time
        return last_reachable(self.bases, self.change_sets[0].time - timedelta(milliseconds=1))


def find_state(newest_first: Iterable[Located], target: datetime | None) -> StoredState:
    """Return the last state at or before `target`, or the newest for None. Raises as `choose_state` does.

    `newest_first` has the backups of one database, from any number of stores.
    """
    located = _read_bases(newest_first, target)
    if not located and target is None:
        raise Refused("The store holds no complete backup.", reason=Reason.BACKUP_NOT_FOUND)
    bases = tuple(base for base, _ in located)
    if target is not None and _has_state(bases[1:], target) and not is_good_base(*located[0][1]):
        bases = bases[1:]  # Another store, or the previous backup's chain, gives the same result.
    state = choose_state(bases, target)
    store, manifest = next(place for base, place in located if base is state.base)
    return StoredState(store, manifest, state, bases)


def _has_state(bases: Sequence[Base], target: datetime) -> bool:
    """Return whether these bases give every write up to `target`."""
    try:
        state = choose_state(bases, target)
    except (Refused, Corrupt):
        return False
    return state.is_intact and state.watched_until >= target


def stream_end(store: Store, newest_first: Iterable[Manifest]) -> StreamEnd | None:
    """Return how far the newest chain can be restored, or None if no recent backup has a chain.

    `newest_first` has the backups of one database in this store. While the database is idle, the result is about a
    minute behind its writer's own recovery point.
    """
    if not page_chains.has_chains(store):
        return None
    broken: tuple[datetime, str] | None = None  # the end of the newest chain whose base is bad, and that fault
    for manifest in islice(newest_first, NEIGHBORS):
        base = page_chains.read_base(store, manifest)
        if not base.chains and broken is None:
            continue
        newest = max(base.chains, key=lambda chain: chain.end, default=None)
        if not is_good_base(store, manifest):
            if newest is not None and broken is None:
                broken = newest.end, describe_bad_base(manifest)
            continue
        until = max([base.started, *filter(None, (chain.restorable_until for chain in base.chains))])
        if broken is not None and broken[0] > (newest.end if newest else until):
            return StreamEnd(until, broken[1])
        return StreamEnd(until, newest.fault if newest else "")
    return None


def describe_bad_base(manifest: Manifest) -> str:
    return f"The change sets after {manifest.body.name} cannot be restored, because that backup is damaged."


def describe_losses(store: Store, manifests: Iterable[Manifest], days: int) -> tuple[str, ...]:
    """Describe each period in the last `days` that a recorded fault has cut from the chains of these backups."""
    own = {f"{page_chains.FOLDER}/{manifest.body.id}" for manifest in manifests if manifest.body.sqlite}
    if not own:
        return ()
    since = datetime.now(UTC) - timedelta(days=days)
    losses = []
    for folder in page_damage.checked_folders(store, page_chains.FOLDER):
        if folder.rpartition("/")[0] not in own or page_damage.read_damage(store, folder) is None:
            continue
        for chain in page_chains.read_chains(store, folder):
            if chain.end >= since:
                start = format_time(chain.restorable_until or chain.start)
                losses.append(f"{chain.fault} The states after {start} in its chain cannot be restored.")
    return tuple(losses)


def restorable_until(store: Store, newest_first: Iterable[Manifest]) -> datetime | None:
    end = stream_end(store, newest_first)
    return end.until if end else None


def refuse_emptied_state(state: StoredState, newest_first: Iterable[Located], options: str) -> None:
    """Apply the rule for a database that suddenly is empty. Only the user knows whether the rows were lost.

    The change sets of all stores count, because a new machine's own store has only the empty database.
    """
    history = list(islice(newest_first, _COMPARED_BACKUPS))
    newest = _row_count(state.change_sets[-1]) if state.change_sets else state.manifest.row_count
    assert newest is not None  # A SQLite backup is logical.
    of_backups = [count for _, manifest in history if (count := manifest.row_count) is not None]
    bases = list(state.bases)
    if (backup_with_data := _last_with_data(newest, of_backups)) is not None:
        # Its chains have later writes, however many empty backups have followed.
        bases += [base for base, _ in _read_bases(history, backup_with_data.finished)]
    of_changes = [_row_count(change_set) for base in bases for chain in base.chains for change_set in chain.intact]
    if not of_changes:
        return  # The rule for backups applies.
    # All counts together show the exact step. The backups alone show a loss that took several scans.
    with_data = _last_with_data(newest, [*of_changes, *of_backups]) or backup_with_data
    if with_data is not None:
        raise Refused(
            f"The database has become empty: {state.description} has {counted(newest.rows, 'row')}, and "
            f"{with_data.backup} has {counted(with_data.rows, 'row')}. Choose one with {options}.",
            reason=Reason.BACKUP_AMBIGUOUS,
        )


def _row_count(change_set: ChangeSet) -> RowCount:
    return RowCount(
        backup=f"the state of {format_time(change_set.time)}",
        finished=change_set.time,
        rows=change_set.rows,
        bookkeeping_rows=change_set.bookkeeping_rows,
    )


def _last_with_data(newest: RowCount, others: Sequence[RowCount]) -> RowCount | None:
    earlier = [count for count in others if count.finished < newest.finished]
    earlier.sort(key=lambda count: count.finished, reverse=True)
    emptying = find_current_emptying([newest, *earlier])
    return emptying.last_with_data if emptying else None


def _read_bases(newest_first: Iterable[Located], target: datetime | None) -> list[tuple[Base, Located]]:
    def is_early_enough(manifest: Manifest) -> bool:
        return target is None or names.parse_timestamp(manifest.body.started) <= target

    candidates = (place for place in newest_first if place[1].body.sqlite is not None and is_early_enough(place[1]))
    bases: list[tuple[Base, Located]] = []
    has_chains: dict[str, bool] = {}
    with_chains = Counter[str]()
    path = None
    for store, manifest in islice(candidates, _MAX_BACKUPS):
        assert manifest.body.sqlite is not None
        path = path or manifest.body.sqlite.path
        if manifest.body.sqlite.path != path or with_chains[store.address] >= _BASES_WITH_CHAINS:
            continue
        if bases and names.parse_timestamp(manifest.body.started) > datetime.now(UTC) + MAX_CLOCK_ERROR:
            continue  # A later backup exists, so this one must not win by its wrong date.
        if store.address not in has_chains:
            has_chains[store.address] = page_chains.has_chains(store)
        base = page_chains.read_base(store, manifest, with_chains=has_chains[store.address])
        # If the first backup is bad, the restore reports that. Another one may win over it only while it is good.
        may_win = bool(bases) and (bool(base.chains) or base.started > bases[0][0].started)
        if may_win and not is_good_base(store, manifest):
            continue
        bases.append((base, (store, manifest)))
        with_chains[store.address] += bool(base.chains)
    return bases


def is_good_base(store: Store, manifest: Manifest) -> bool:
    return catalog.is_complete(store, manifest) and failed_checks.read_failure(store, manifest) is None
