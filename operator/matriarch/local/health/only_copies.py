"""Report a key or backups that would be lost with the work tree, or a bucket's key with the machine."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from matriarch.common.reasons import Reason
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.local.configuration import Settings
from matriarch.local.health.store_reader import StoreContents
from matriarch.local.saved_key import find_unsaved_key
from matriarch.settings.home import KEY, PRIVATE_FOLDER, is_in_work_tree
from matriarch.settings.project import Project
from matriarch.settings.stores import generated_key_file, is_only_default


def unsaved_key_condition(project: Project, settings: Settings, contents: Sequence[StoreContents]) -> Condition | None:
    """Until a bucket has a backup, BackupHealthy reports the same cause."""
    has_backups = any(spec.bucket and store.backups for spec, store in zip(settings.stores, contents, strict=True))
    if not has_backups or (unsaved := find_unsaved_key(project, settings.backups.archive_keys)) is None:
        return None
    message = f"The key of the bucket's backups would be lost with this machine. {unsaved.advice}"
    return Condition(ConditionType.BACKUP_KEY_SAVED, "False", Reason.KEY_NOT_SAVED, message)


def work_tree_conditions(project: Project, settings: Settings) -> Iterator[Condition]:
    private = project.root / PRIVATE_FOLDER
    directories = [Path(spec.local.path) for spec in settings.stores if spec.local is not None]
    if directories and len(directories) == len(settings.stores):
        message = f"The only backups are in {directories[0]}, which `git clean -x` or a new checkout deletes."
        if is_only_default(project, settings.stores):
            if all(Path(os.path.realpath(path)).is_relative_to(private) for path in directories):
                yield Condition(ConditionType.OUTSIDE_WORK_TREE, "False", "DefaultStoreInWorkTree", message)
        elif all(is_in_work_tree(path, project.root) for path in directories):
            yield Condition(ConditionType.OUTSIDE_WORK_TREE, "False", "StoreInWorkTree", message)

    has_copy = project.home.is_lasting and os.path.lexists(project.home.path / KEY)
    is_only_here = generated_key_file(project) == private / KEY and not has_copy
    if is_only_here and find_unsaved_key(project, settings.backups.archive_keys):
        message = f"The only key is {private / KEY}, which `git clean -x` or a new checkout deletes."
        yield Condition(ConditionType.OUTSIDE_WORK_TREE, "False", "KeyInWorkTree", message)
