"""Choose the state of a SQLite database that a restore or a drill reads, and restore it."""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from matriarch.backup.sqlite import identity, in_use
from matriarch.backup.sqlite.pages.states import StoredState, find_state, refuse_emptied_state
from matriarch.backup.sqlite.pod_volume import undisturbed
from matriarch.common.cancellation import in_thread
from matriarch.common.console import printable
from matriarch.common.database_url import sqlite_path
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.plural import counted
from matriarch.common.reasons import Reason
from matriarch.decide.backup.emptied import RowCount
from matriarch.decide.sqlite.pages import format_time
from matriarch.jobs.result import RestoreResult
from matriarch.local.ownership.file_backups import check_other_file
from matriarch.local.ownership.folder import check_latest
from matriarch.local.restore.latest import read_ranges, use_latest
from matriarch.local.restore.request import Request
from matriarch.local.sources import Sources
from matriarch.repository.history import History, Located
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_reader import find_trusted, require_engine
from matriarch.repository.stores.base import Store
from matriarch.sql.sqlite import database
from matriarch.sql.sqlite.reading import read_database

_CLOCK_TOLERANCE = timedelta(minutes=1)  # The time may have been read on another machine.


@dataclass(frozen=True, slots=True)
class Source:
    store: Store
    opened: OpenedManifest
    state: StoredState | None = None
    """The state to reach, unless that is simply the backup."""

    @property
    def description(self) -> str:
        return self.state.description if self.state else self.opened.body.name


async def choose(sources: Sources, request: Request) -> Source:
    """Raises MatriarchError. This reads only the stores, so it need not wait for a backup of the file."""
    allow_unencrypted = request.task.allow_unencrypted
    source = await in_thread(lambda: find_source(sources, request.time, allow_unencrypted=allow_unencrypted))
    if request.is_latest:
        await in_thread(lambda: check_newest(sources, source))
    if request.task.backup == "latest":
        sources.warn(*await check_latest(sources.spec, sources.open_folder, request.url, sources.among))
    return source


def check_destination(sources: Sources, request: Request, source: Source) -> bool:
    """Return whether the restore would replace any data. This blocks, and raises Refused."""
    path = sqlite_path(request.url)
    with undisturbed(path, sources.stop):
        replaces = _replaces_data(source.opened, path, sources, request)
    if request.task.backup == "latest" and request.is_project and sources.are_configured and not replaces:
        sources.warn(*check_other_file(source.opened.manifest, path, source.store))
    return replaces


async def apply(sources: Sources, request: Request, source: Source, *, replaces: bool) -> RestoreResult:
    """`replaces` is the result of `check_destination`. Warnings go to the tracker."""
    task = replace(
        request.task,
        backup=source.opened.body.name,  # pin the name, because another backup may become the latest
        mode="in-place" if replaces else "new",
        manifest_sha256=source.opened.manifest.sha256,
    )
    return await sources.transfer(source.store).restore_file(sqlite_path(request.url), task, source.state)


def find_source(sources: Sources, time: datetime | None, *, allow_unencrypted: bool) -> Source:
    """Return the named backup, the last state up to `time`, or else the newest state. This blocks."""
    if time is None and sources.backup_id == "latest":
        use_latest(sources, read_ranges(sources))
    else:
        sources.choose_store()
    if time is not None:
        state = _state_at(sources, time, allow_unencrypted=allow_unencrypted)
        return _open_base(sources, state, allow_unencrypted=allow_unencrypted)
    opened = sources.find_backup(None, allow_unencrypted=allow_unencrypted)
    require_engine(opened, sqlite=True)
    return with_later_changes(sources, opened, allow_unencrypted=allow_unencrypted)


def with_later_changes(sources: Sources, opened: OpenedManifest, *, allow_unencrypted: bool) -> Source:
    """If `opened` was chosen as the newest backup, return the newest state of any store. This blocks."""
    backup = Source(sources.open_cluster(), opened)
    if sources.backup_id != "latest":
        return backup
    state = _newest_state(sources, (backup.store, opened.manifest))
    return _open_base(sources, state, allow_unencrypted=allow_unencrypted) if state.change_sets else backup


def check_newest(sources: Sources, source: Source, *, is_whole_database: bool = True) -> None:
    """Raise Refused if the newest state is known to be bad, or is that of an emptied database. This blocks."""
    if is_whole_database:
        state = source.state or _newest_state(sources, (source.store, source.opened.manifest))
        refuse_emptied_state(state, _own_history(sources), f"--target-time or {sources.backup_option}")
    rows = source.opened.body.rows
    if (ended := sources.ended) and ended.rows > 2 * rows:
        sources.warn(f"This machine's newest backup has only {counted(rows, 'row')}. {_describe_ended(ended)}")
    if source.state is None:
        sources.check_before_restore(source.opened.manifest, is_whole_database=is_whole_database)


def _own_history(sources: Sources) -> Iterable[Located]:
    """Return the backups of which `latest` is the newest, from all stores."""
    is_below = next(iter(sources.history), None) is None  # A cluster's folder may be further down in the store.
    history = History([sources.cluster_spec], sources.open_folder) if is_below else sources.history
    return (located for located in history if sources.among(*located))


def _newest_state(sources: Sources, newest: Located) -> StoredState:
    place = (newest[0].address, newest[1].key)
    others = ((store, manifest) for store, manifest in _own_history(sources) if (store.address, manifest.key) != place)
    return find_state(itertools.chain([newest], others), None)


def _state_at(sources: Sources, target: datetime, *, allow_unencrypted: bool) -> StoredState:
    """With a named backup, only that backup's chains count."""
    if sources.backup_id == "latest":
        state = _own_state_at(sources, target)
    else:
        named = sources.find_backup(None, allow_unencrypted=allow_unencrypted)
        require_engine(named, sqlite=True)
        state = find_state([(sources.open_cluster(), named.manifest)], target)
    if state.state.watched_until < target:
        now = datetime.now(UTC)
        if target > now + _CLOCK_TOLERANCE:
            raise Refused(
                f"The target time {format_time(target)} is in the future: it is now {format_time(now)}. Check its "
                "time zone, or omit --target-time to restore the newest state.",
                reason=Reason.TARGET_TOO_LATE,
            )
        sources.warn(
            f"Changes after {format_time(state.state.watched_until)} were not stored until the target time, so any "
            "writes in between are missing."
        )
    return state


def _own_state_at(sources: Sources, target: datetime) -> StoredState:
    try:
        return find_state(_own_history(sources), target)
    except Refused as error:
        if error.reason != Reason.TARGET_TOO_EARLY or sources.ended is None:
            raise
        message = f"This machine has no backup from before {format_time(target)}. {_describe_ended(sources.ended)}"
        raise Refused(message, reason=error.reason) from error


def _describe_ended(last: RowCount) -> str:
    return (
        f"Another machine backed up this path before, last as {last.backup}, with {counted(last.rows, 'row')}. To "
        "restore its data, name one of its backups with --backup, and add --target-time for the changes after it."
    )


def _open_base(sources: Sources, state: StoredState, *, allow_unencrypted: bool) -> Source:
    if len(sources.specs) > 1:  # The state may be in another store than the newest backup.
        sources.note(f"reading the changes in {state.store.address}")
    opened = find_trusted(state.store, state.manifest.body.name, sources.keys, allow_unencrypted)
    return Source(state.store, opened, state)


def _replaces_data(opened: OpenedManifest, path: Path, sources: Sources, request: Request) -> bool:
    """Return whether `path` holds anything. Raises Refused if it is in use or is another database."""
    with database.translate_errors(path):
        if not path.is_file() or not path.stat().st_size:
            return False
        _check_unused(path, sources, is_preview=request.is_preview)
    try:
        if read_database(path, database.is_empty):
            return False
        tables = read_database(path, database.table_names)
    except Corrupt:
        tables = []
    if not request.is_in_place and not identity.is_same_database(opened, path, tables):
        assert opened.body.sqlite is not None
        raise Refused(
            printable(f"{opened.body.name} is a backup of {opened.body.sqlite.path}, not of {path}. ")
            + "Restore it to a new file, or add --in-place to replace this one anyway.",
            reason=Reason.TARGET_NOT_EMPTY,
        )
    return True


def _check_unused(path: Path, sources: Sources, *, is_preview: bool) -> None:
    """A preview only warns, because it helps to choose a time before the application is stopped."""
    try:
        with database.translate_errors(path):
            in_use.require_unused(path.resolve())
    except Refused as error:
        if not is_preview or error.reason not in (Reason.DATABASE_IN_USE, Reason.PERMISSION_DENIED):
            raise
        sources.warn(f"The restore itself would be refused now. {error}")
