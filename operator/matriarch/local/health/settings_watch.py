"""Notice that the project's settings are no longer those that `matriarch serve` read at its start."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.settings import backup
from matriarch.settings.project import PROJECT_FILE, DatabaseChoice, Project
from matriarch.settings.stores import KEY_NAMES

_BACKUP_NAMES = (backup.NAMES | backup.LOCAL_NAMES).difference(KEY_NAMES)  # `KeyWatch` reports the key.
_WATCHED = _BACKUP_NAMES | {backup.SYNC_INTERVAL, "MATRIARCH_MIGRATIONS", "MATRIARCH_TOOL"}


def changed_names(before: Mapping[str, str], now: Mapping[str, str]) -> list[str]:
    """Return the variables whose change needs a restart. A store reads its replaced secrets by itself. Pure."""
    changed = {name for name in (*before, *now) if before.get(name) != now.get(name)}
    for secrets in backup.STORE_SECRETS:
        if (
            secrets & before.keys() and secrets & now.keys()
        ):  # Otherwise, the store changes from or to a cloud identity.
            changed -= secrets
    return sorted(changed)


class SettingsWatch:
    def __init__(self, project: Project, database: DatabaseChoice, unused: Collection[str]) -> None:
        """`unused` are the variables that have no effect on this server, as when an option replaces them."""
        self._project = project
        self._database = database
        self._names = _WATCHED.difference(unused)
        self._at_start = self._values(project)
        names = (PROJECT_FILE, *project.env_files, (database.file or PROJECT_FILE).partition(":")[0])
        self._files = [project.root / name for name in dict.fromkeys(names)]
        self._versions = list(map(_version, self._files))
        self.condition: Condition | None = None
        """The result of the last check."""

    def check(self) -> bool:
        """Update `condition`, and return whether a file has changed. Blocks, since it may have to ask a framework."""
        versions = list(map(_version, self._files))
        if versions == self._versions:
            return False
        self._versions = versions
        try:
            changed = self._find_changes(replace(self._project))  # A copy reads the files again.
        except Refused as error:
            message = f"`matriarch serve` continues with its earlier settings, but could not start again. {error}"
            self.condition = Condition(ConditionType.SETTINGS_CURRENT, "False", "SettingsInvalid", message)
            return True
        message = (
            f"These settings have changed, and `matriarch serve` still uses the earlier ones: {', '.join(changed)}."
        )
        self.condition = (
            Condition(ConditionType.SETTINGS_CURRENT, "False", "RestartNeeded", message) if changed else None
        )
        return True

    def _find_changes(self, project: Project) -> list[str]:
        changed = changed_names(self._at_start, self._values(project))
        current = project.database(None, quiet=True) if self._database.file else None
        # Another database is the critical problem StaleDatabase.
        if current and current.url != self._database.url and current.identity == self._database.identity:
            changed.append(f"the database's URL in {current.file}")
        return changed

    def _values(self, project: Project) -> dict[str, str]:
        """A value that cannot be interpreted is compared as written, because this server may not need it."""
        return {setting.name: setting.text.strip() for setting in filter(None, map(project.lookup, self._names))}


def _version(file: Path) -> tuple[int, ...]:
    with contextlib.suppress(OSError):
        status = file.stat()
        return status.st_ino, status.st_size, status.st_ctime_ns
    return ()
