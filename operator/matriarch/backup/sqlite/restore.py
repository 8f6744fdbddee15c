"""Restore a SQLite backup: unpack it beside the target, check it, and only then replace the database."""

from __future__ import annotations

import bisect
import contextlib
import fcntl
import os
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import IO

import apsw

from matriarch.backup.sqlite import in_use
from matriarch.backup.sqlite.identity import adopt_identity
from matriarch.backup.sqlite.pages.recovery import apply_changes, count_restored
from matriarch.backup.sqlite.pages.states import StoredState
from matriarch.backup.sqlite.pod_volume import undisturbed
from matriarch.backup.sqlite.replace import replace_database
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.folder_owner import make_folder
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.scratch import keeping_reserve
from matriarch.decide.backup.failed_checks import Depth
from matriarch.decide.sqlite.pages import describe_fallback, format_time
from matriarch.jobs.result import RestoreResult
from matriarch.jobs.spec import RestoreTask
from matriarch.repository import failed_checks, manifest_reader, page_damage
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import check_before_restore
from matriarch.repository.manifest import OpenedManifest, object_context
from matriarch.repository.pipeline import unpack
from matriarch.repository.stores.base import Store
from matriarch.sql.sqlite import database
from matriarch.sql.sqlite.integrity import require_intact
from matriarch.sql.sqlite.reading import read_database


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreRequest:
    """In mode `new`, `path` must be absent or have no tables. `task.keep_old` keeps the replaced file beside it."""

    store: Store
    path: Path
    keys: tuple[Kek, ...]
    task: RestoreTask
    state: StoredState | None = None  # a later state than that of `task.backup`, which is its base
    is_locked: bool = False  # the caller holds the maintenance lock
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)


def restore(request: RestoreRequest) -> RestoreResult:
    """Restore the backup to `request.path`. Raises MatriarchError, leaving the database as it was."""
    task = request.task
    path = request.path.resolve()
    request.tracker.step("Checking")
    opened = find_backup(request.store, task.backup, request.keys, task.allow_unencrypted, task.manifest_sha256)
    check_before_restore(request.store, opened.manifest, is_latest=task.backup == "latest")
    with _without_readers(request):
        check_target(path, task)
    with staging_file(path) as (staged, file):
        # The application's own database may use the reserve: it is stopped, and needs its data first.
        is_copy = task.mode == "new" and opened.body.sqlite is not None and opened.body.sqlite.path != str(path)
        output = keeping_reserve(file, path.parent) if is_copy else file
        tables, rows = _fill(request.store, opened, request.state, staged, output, request.tracker, request.stop)
        request.stop.check()
        request.tracker.step("Switching")
        with _without_readers(request):
            check_target(path, task)
            kept_path = replace_database(path, staged, keep_old=task.keep_old)
    with contextlib.suppress(MatriarchError):  # The data is in place. Without an identity, the next backup assigns one.
        adopt_identity(request.store, opened.manifest, path)
    return RestoreResult(
        backup_id=opened.body.id,
        backup_name=opened.body.file,
        databases=(path.name,),
        tables=tables,
        rows=rows,
        sequences=0,
        amcheck=False,
        kept=() if kept_path is None else (str(kept_path),),
        state_time=format_time(request.state.time) if request.state else None,
    )


def _without_readers(request: RestoreRequest) -> contextlib.AbstractContextManager[None]:
    """Wait until `serve` has closed the file, and keep it from opening it again."""
    # A restore to a new file must not wait for the scans of a database in the same directory.
    if request.is_locked or not os.path.lexists(request.path):
        return contextlib.nullcontext()
    return undisturbed(request.path, request.stop)


def find_backup(
    store: Store, selector: str, keys: tuple[Kek, ...], allow_unencrypted: bool = False, sha256: str | None = None
) -> OpenedManifest:
    """Find and authenticate a SQLite backup. `sha256` is the digest that its manifest must have."""
    opened = manifest_reader.find_trusted(store, selector, keys, allow_unencrypted, None)
    manifest_reader.require_engine(opened, sqlite=True)
    if sha256 is not None and opened.manifest.sha256 != sha256:
        raise Corrupt(
            f"The manifest of {opened.body.name} has changed since the backup was made; the store was altered "
            "or rolled back.",
            reason=Reason.MANIFEST_CORRUPT,
        )
    return opened


def unpack_checked(
    store: Store,
    opened: OpenedManifest,
    path: Path,
    tracker: ProgressTracker,
    stop: StopFlag,
    state: StoredState | None = None,
) -> tuple[int, int]:
    """Unpack a backup or a later state into the new file `path`, with mode 0600, and check it.

    Return the numbers of tables and rows. On failure the file is removed.
    """
    with database.translate_errors(path), open(path, "x+b", opener=lambda p, flags: os.open(p, flags, 0o600)) as file:
        try:
            return _fill(store, opened, state, path, keeping_reserve(file, path.parent), tracker, stop)
        except BaseException:
            path.unlink()
            raise


def download(store: Store, opened: OpenedManifest, file: IO[bytes], tracker: ProgressTracker, stop: StopFlag) -> None:
    """Write the database to `file`, checking every byte against the manifest. Raises Corrupt."""
    tracker.step("Restoring", bytes_total=opened.body.size)
    for chunk in read_backup(store, opened, stop):
        file.write(chunk)
        tracker.add(len(chunk))
    file.flush()


def read_backup(store: Store, opened: OpenedManifest, stop: StopFlag) -> Iterator[bytes]:
    """Yield the database file in pieces. Raises Corrupt, and records that in the store."""
    body = opened.body
    context = object_context(origin=body.origin, backup_id=body.id, path=body.object.path, codec=body.object.codec)
    with failed_checks.recording(store, opened.manifest, Depth.READ):
        for chunk in unpack(store, body.object, opened.dek, context):
            stop.check()
            yield chunk


def check_counts(connection: apsw.Connection, opened: OpenedManifest) -> None:
    """Raise Corrupt (VerificationFailed) unless each table has as many rows as the manifest records."""
    counts = database.row_counts(connection)
    for table in opened.details.sqlite_tables:
        if counts.get(table.name) != table.rows:
            raise Corrupt(
                f"Table {table.name} has {counts.get(table.name, 'no')} rows after the restore, but "
                f"{opened.body.name} records {table.rows}. Choose another backup.",
                reason=Reason.VERIFICATION_FAILED,
            )


def _fill(
    store: Store,
    opened: OpenedManifest,
    state: StoredState | None,
    path: Path,
    file: IO[bytes],
    tracker: ProgressTracker,
    stop: StopFlag,
) -> tuple[int, int]:
    download(store, opened, file, tracker, stop)
    if state is not None and state.change_sets:
        apply_changes(state, opened, file, tracker, stop)
        tracker.step("Comparing")
        tracker.table_rows = _check_state(state, opened, path, file, stop)
        return len(tracker.table_rows), sum(tracker.table_rows.values())
    tracker.step("Comparing")
    with (
        failed_checks.recording(store, opened.manifest, Depth.RESTORE),
        database.translate_errors(opened.body.name),
        contextlib.closing(database.open_copy(path, stop)) as connection,
    ):
        connection.drop_modules(None)  # the same check as during the backup
        try:
            require_intact(connection, opened.body.name, quick=True)
        except Corrupt as error:
            if opened.body.sqlite is None or opened.body.sqlite.checked:
                raise
            tracker.warnings.append(str(error))  # It was stored like this, and may be the only copy of its rows.
        check_counts(connection, opened)
    tracker.table_rows = {table.name: table.rows for table in opened.details.sqlite_tables}
    return opened.body.tables, opened.body.rows


def _check_state(
    state: StoredState, base: OpenedManifest, path: Path, file: IO[bytes], stop: StopFlag
) -> dict[str, int]:
    """Check the state in `file`. Release 0.7 stored states without a check, so an earlier one may still be intact."""
    chain = state.state.chain
    assert chain is not None
    try:
        counts = _check_pages(state, path, stop)
    except Corrupt as error:
        if error.reason != Reason.DATABASE_CORRUPT:
            raise
        intact = _count_intact_states(state, base, path, file, stop)
        if len(state.change_sets) == len(chain.change_sets):  # Otherwise a later state may be of a repaired database.
            page_damage.record_check(state.store, chain, Depth.RESTORE, intact, has_failed=True)
        cause = str(error).removesuffix(" Restore an earlier backup.")
        raise Corrupt(f"{cause} {describe_fallback(state.reachable_before(intact))}", reason=error.reason) from error
    page_damage.record_check(state.store, chain, Depth.RESTORE, len(state.change_sets), has_failed=False)
    return counts


def _check_pages(state: StoredState, path: Path, stop: StopFlag) -> dict[str, int]:
    what = f"The state of {format_time(state.time)}"
    with database.translate_errors(what), contextlib.closing(database.open_copy(path, stop)) as connection:
        connection.drop_modules(None)
        require_intact(connection, what, quick=True)
        return count_restored(connection, state)


def _count_intact_states(
    damaged: StoredState, base: OpenedManifest, path: Path, file: IO[bytes], stop: StopFlag
) -> int:
    """Find by bisection how many change sets precede the damage. This overwrites `file`."""

    def is_damaged(length: int) -> bool:
        state = replace(damaged, state=replace(damaged.state, length=length))
        file.seek(0)
        file.truncate()
        download(state.store, base, file, ProgressTracker(), stop)
        apply_changes(state, base, file, ProgressTracker(), stop)
        try:
            _check_pages(state, path, stop)
        except Corrupt:
            return True
        return False

    return bisect.bisect_left(range(1, len(damaged.change_sets)), x=True, key=is_damaged)


def check_target(path: Path, task: RestoreTask) -> None:
    """Raise Refused unless the restore may replace `path`."""
    with database.translate_errors(path):
        if not path.exists():
            return
        if not path.is_file():
            raise Refused(f"{path} is not a file. Name the database file to restore.", reason=Reason.BAD_SPEC)
        in_use.require_unused(path)
        if task.mode == "new" and path.stat().st_size and not read_database(path, database.is_empty):
            raise Refused(
                f"{path} already holds a database. Restore in place, or to another file.",
                reason=Reason.TARGET_NOT_EMPTY,
            )


@contextlib.contextmanager
def staging_file(path: Path) -> Iterator[tuple[Path, IO[bytes]]]:
    """Create a private file beside `path`, and remove those that killed restores left there."""
    prefix = f".{path.name}.restoring-"
    with database.translate_errors(path):
        make_folder(path.parent)
        for leftover in (entry for entry in path.parent.iterdir() if entry.name.startswith(prefix)):
            with contextlib.suppress(OSError), leftover.open("rb") as file:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # fails while its restore is running
                leftover.unlink()
        descriptor, name = tempfile.mkstemp(prefix=prefix, dir=path.parent)
        try:
            with os.fdopen(descriptor, "w+b") as staged:
                fcntl.flock(staged, fcntl.LOCK_EX)
                yield Path(name), staged
        finally:
            Path(name).unlink(missing_ok=True)
