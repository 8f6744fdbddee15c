"""Compare the rows of a database's newest backup with those of its earlier ones."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from itertools import islice

from matriarch.common.console import ago
from matriarch.common.errors import Refused
from matriarch.common.plural import counted
from matriarch.common.reasons import Reason
from matriarch.decide.backup.emptied import Emptying
from matriarch.local.ownership.backups import Subject, own_backups
from matriarch.repository.catalog import BackupFilter
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.emptied import read_emptying
from matriarch.repository.generations import OpenStore
from matriarch.repository.history import History, Located
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import NEIGHBORS
from matriarch.repository.spec import StoreSpec

RECENT_BACKUPS = 200  # after every backup: a week of hourly ones
_LATER_WRITES = (
    "If continuous backups were on, `matriarch restore --target-time` also brings back the writes after that backup; "
    "`matriarch verify --recovery` lists the times."
)


def describe_problem(emptying: Emptying | None, now: datetime) -> str | None:
    if emptying is None or not emptying.is_problem(now):
        return None
    return (
        f"{emptying.message} If the data was lost, run `matriarch restore --backup {emptying.last_with_data.backup}`, "
        f"and back up again. {_LATER_WRITES}"
    )


def refuse_if_emptied(emptying: Emptying | None, option: str) -> None:
    """Only the user knows whether the rows were lost or deleted."""
    if emptying is not None:
        raise Refused(f"{emptying.message} Choose one with {option}. {_LATER_WRITES}", reason=Reason.BACKUP_AMBIGUOUS)


def check_new_backup(
    manifest: Manifest, subject: Subject, spec: StoreSpec, open_folder: OpenStore, keys: tuple[Kek, ...]
) -> str | None:
    """Return a message if the database was recently emptied."""
    history = History([spec], open_folder)
    own = own_backups(subject, keys)
    own.learn(history)
    emptying = read_emptying(manifest, history, own.includes, keys, RECENT_BACKUPS)
    return describe_problem(emptying, datetime.now(UTC))


def describe_shrinking(newest: Manifest, history: Iterable[Located], among: BackupFilter) -> Iterator[str]:
    """The rows may have been deleted on purpose, so this is only a warning."""
    if newest.body.kind != "logical":
        return
    recent = islice((manifest.body for store, manifest in history if among(store, manifest)), NEIGHBORS)
    if larger := next((body for body in recent if body.kind == "logical" and body.rows > 2 * newest.body.rows), None):
        yield (
            f"The newest backup has only {counted(newest.body.rows, 'row')}, and one from {ago(larger.finished)} has "
            f"{counted(larger.rows, 'row')}. To restore that one, add --backup {larger.name}."
        )
