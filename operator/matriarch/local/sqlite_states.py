"""Find the newest state of a SQLite database."""

from __future__ import annotations

import itertools
from collections.abc import Iterable

from matriarch.backup.sqlite.pages.states import StoredState, find_state, refuse_emptied_state
from matriarch.repository.history import Located


def newest_state(newest: Located, history: Iterable[Located]) -> StoredState | None:
    """Return the newest state, or None if that is the backup `newest` itself."""
    state = _find_newest(newest, history)
    return state if state.change_sets else None


def state_to_restore(newest: Located, history: Iterable[Located], options: str) -> StoredState | None:
    """Like `newest_state`, but raises Refused (BackupAmbiguous) if the changes show that the database was emptied."""
    for_choice, for_comparison = itertools.tee(history)
    state = _find_newest(newest, for_choice)
    refuse_emptied_state(state, for_comparison, options)
    return state if state.change_sets else None


def _find_newest(newest: Located, history: Iterable[Located]) -> StoredState:
    place = (newest[0].address, newest[1].key)
    others = ((store, manifest) for store, manifest in history if (store.address, manifest.key) != place)
    return find_state(itertools.chain([newest], others), None)
