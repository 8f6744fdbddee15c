"""Record how the backups and drills of a database ended, so that `status`, `doctor` and `serve` can report them."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import TypeVar

import msgspec

from matriarch.common.errors import Corrupt, MatriarchError
from matriarch.common.reasons import Reason
from matriarch.common.records import Document
from matriarch.decide.recovery.ranges import Rollback
from matriarch.local import last_results
from matriarch.repository.spec import StoreSpec

T = TypeVar("T")

_FAILED_BACKUP = "failed-backup"
_DRILL = "drill"
_ROLLBACK = "rollback"
_USED_DIRECTORY = "store"
_STORE_USE = "store-use"


class FailedBackup(Document):
    """It counts against a store until that has a newer backup."""

    finished: str
    stores: tuple[str, ...]
    message: str


class LastDrill(Document):
    passed_at: str | None = None
    """The last success, even if a later drill has failed."""
    reason: str | None = None
    """Set if the latest drill failed."""
    message: str = ""
    passed_backup: str | None = None
    """The name of the backup that the last success restored."""


def record_failed_backup(url: str, stores: Sequence[str], message: str) -> None:
    failure = FailedBackup(datetime.now(UTC).isoformat(), tuple(stores), message)
    last_results.save(url, _FAILED_BACKUP, msgspec.to_builtins(failure))


def last_failed_backup(url: str) -> FailedBackup | None:
    return load_result(url, _FAILED_BACKUP, FailedBackup)


def record_rollback(url: str, to: datetime) -> None:
    # A backup's start has whole seconds, and the next one must count as later.
    rollback = Rollback(to, datetime.now(UTC).replace(microsecond=0))
    last_results.save(url, _ROLLBACK, msgspec.to_builtins(rollback))


def last_rollback(url: str) -> Rollback | None:
    """Return this machine's last restore of the database to an earlier state."""
    rollback = load_result(url, _ROLLBACK, Rollback)
    return rollback if rollback and rollback.at <= datetime.now(UTC) else None  # The clock may have been wrong.


def record_used_directory(path: str) -> None:
    last_results.save(f"file:{path}", _USED_DIRECTORY, {"path": path})


def was_directory_used(path: str) -> bool:
    """Return whether this machine has stored a backup in the directory."""
    return last_results.load(f"file:{path}", _USED_DIRECTORY) is not None


def record_store_use(spec: StoreSpec) -> None:
    """Tell a running `serve` to read the store again."""
    last_results.save_of_store(spec, _STORE_USE, datetime.now(UTC).isoformat())


def last_store_use(spec: StoreSpec) -> object:
    """Return a value that changes with each `record_store_use`."""
    return last_results.load_of_store(spec, _STORE_USE)


def last_drill(url: str) -> LastDrill:
    return load_result(url, _DRILL, LastDrill) or LastDrill()


@contextlib.contextmanager
def recording_drill(url: str | None, backup: str) -> Iterator[None]:
    """Surround a drill of the newest backup of the database at `url`. None stands for any other drill."""
    try:
        yield
    except MatriarchError as error:
        if url is not None and getattr(error, "reason", "") != Reason.CANCELLED:
            # A drill also fails for lack of disk space or programs, even if the backup is sound.
            reason = getattr(error, "reason", "")
            is_in_data = isinstance(error, Corrupt) and error.blame != "machine"
            if not is_in_data and reason != Reason.QUERY_FAILED:
                reason = "DrillNotCompleted"
            earlier = last_drill(url)
            drill = LastDrill(
                earlier.passed_at, reason, f"The drill of {backup} failed: {error}", earlier.passed_backup
            )
            last_results.save(url, _DRILL, msgspec.to_builtins(drill))
        raise
    if url is not None:
        drill = LastDrill(datetime.now(UTC).isoformat(), passed_backup=backup)
        last_results.save(url, _DRILL, msgspec.to_builtins(drill))


def load_result(url: str, name: str, kind: type[T]) -> T | None:
    """Return None if no such result was saved, or if it cannot be read."""
    document = last_results.load(url, name)
    with contextlib.suppress(ValueError):
        return msgspec.convert(document, kind) if document else None
    return None
