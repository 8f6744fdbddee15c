"""Say what lost backups mean for a database's health."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.objects import parse_time
from matriarch.local.health.loss_watch import describe_losses
from matriarch.local.health.store_reader import StoreContents
from matriarch.local.outcomes import LastDrill
from matriarch.repository.spec import StoreSpec
from matriarch.settings.stores import address


def loss_conditions(specs: Sequence[StoreSpec], contents: Sequence[StoreContents]) -> Iterator[Condition]:
    for spec, store in zip(specs, contents, strict=True):
        if message := describe_losses(address(spec), store.losses):
            yield Condition(ConditionType.STORE_INTACT, "False", "BackupsLost", message)


def restore_proved_at(drill: LastDrill, contents: Sequence[StoreContents]) -> datetime | None:
    """A drill of a backup that is gone proves nothing. A store that does not respond may still have it."""
    if drill.passed_backup is None:  # 0.7 did not record it.
        is_gone = any(store.losses for store in contents)
    else:
        backups = (backup for store in contents for backup in (*store.backups, *store.others, *store.foreign))
        is_stored = any(backup.manifest.body.name == drill.passed_backup for backup in backups)
        is_gone = not is_stored and all(store.readable for store in contents)
    return None if is_gone else parse_time(drill.passed_at)
