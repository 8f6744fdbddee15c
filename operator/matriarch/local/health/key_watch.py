"""Notice that the key which `matriarch serve` loaded at its start is no longer where a restore would look for it."""

from __future__ import annotations

import contextlib
import hashlib
import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.repository.crypto.keys import ENVIRONMENT
from matriarch.settings.project import Project
from matriarch.settings.stores import KEY_NAMES, key_file

_IN_MEMORY = "`matriarch serve` still encrypts with the key that it loaded, which may now exist only in its memory."


class KeyWatch:
    def __init__(self, project: Project, files: Sequence[Path]) -> None:
        self._project = project
        self._files = [file.absolute() for file in files]
        self._at_start = self._read()
        self._place = self._files[0] if files else key_file(project) or ENVIRONMENT

    def fault(self) -> Condition | None:
        try:
            current = self._read()
        except Refused:  # The settings cannot be read just now, so the key may still be the same.
            return None
        if current == self._at_start or not self._at_start:
            return None
        if current:
            message = f"The key was replaced. {_IN_MEMORY} Restart it, after `matriarch keys rotate`."
            return Condition(ConditionType.BACKUP_KEYS_PRESENT, "False", "KeyReplaced", message)
        message = f"The key is gone from {self._place}. {_IN_MEMORY}"
        return Condition(ConditionType.BACKUP_KEYS_PRESENT, "False", "KeyGone", message)

    def _read(self) -> bytes:
        """Return a digest of the key that encrypts. It is empty if there is none, or if it came through a pipe."""
        project = replace(self._project)  # A copy reads the files again.
        setting = project.lookup(*KEY_NAMES)
        content = b""
        with contextlib.suppress(OSError):
            if self._files:
                content = _read_regular_file(self._files[0])
            elif setting is not None and setting.name == ENVIRONMENT:
                content = os.fsencode(setting.value)
            elif path := key_file(project):
                content = _read_regular_file(path)
        return hashlib.sha256(content.strip()).digest() if content else b""


def _read_regular_file(path: Path) -> bytes:
    return path.read_bytes() if path.is_file() else b""
