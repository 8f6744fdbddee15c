"""Choose the state of a SQLite database that a restore or a drill reads."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

from matriarch.backup.sqlite.pages.states import StoredState, find_state
from matriarch.cli.standalone.context import StoreAccess
from matriarch.common import console
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.sqlite.pages import format_time
from matriarch.repository.history import History, Located
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_reader import find_trusted, require_engine

_CLOCK_TOLERANCE = timedelta(minutes=1)  # The time may have been read on another machine.


def own_history(access: StoreAccess) -> Iterable[Located]:
    """Return the backups of which `latest` is the newest, from all stores."""
    is_below = next(iter(access.history), None) is None  # A cluster's folder may be further down in the store.
    history = History([access.cluster_spec], access.open_folder) if is_below else access.history
    return (located for located in history if access.among(*located))


def state_at(access: StoreAccess, target: datetime, *, allow_unencrypted: bool) -> tuple[OpenedManifest, StoredState]:
    """Return the last state up to `target` and its base. With --backup, only that backup's chains count."""
    if access.backup_id == "latest":
        state = find_state(own_history(access), target)
    else:
        named = access.find_backup(None, allow_unencrypted=allow_unencrypted)
        require_engine(named, sqlite=True)
        state = find_state([(access.open_cluster(), named.manifest)], target)
    if state.state.watched_until < target:
        now = datetime.now(UTC)
        if target > now + _CLOCK_TOLERANCE:
            raise Refused(
                f"The target time {format_time(target)} is in the future: it is now {format_time(now)}. Check its "
                "time zone, or omit --target-time to restore the newest state.",
                reason=Reason.TARGET_TOO_LATE,
            )
        console.warn(
            f"Changes after {format_time(state.state.watched_until)} were not stored until the target time, so any "
            "writes in between are missing."
        )
    return open_base(access, state, allow_unencrypted=allow_unencrypted), state


def open_base(access: StoreAccess, state: StoredState, *, allow_unencrypted: bool) -> OpenedManifest:
    if len(access.specs) > 1:  # The state may be in another store than the newest backup.
        console.note(f"reading the changes in {state.store.address}")
    return find_trusted(state.store, state.manifest.body.name, access.keys, allow_unencrypted)
