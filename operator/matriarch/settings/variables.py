"""Typed access to the BACKUP_* and REPLICATION_* variables, with a record of what was defaulted or left out."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from matriarch.common.errors import Refused

PREFIXES = ("BACKUP_", "REPLICATION_")
BOOLEANS = {"true": True, "1": True, "yes": True, "on": True, "false": False, "0": False, "no": False, "off": False}
_MAX_QUOTED_LENGTH = 80
_MAY_HOLD_SECRET = re.compile(r"[=\n{]|.@|%40")  # another assignment or line, JSON, or user@host


@dataclass(slots=True)
class Notes:
    """What the user should know about the settings. No entry contains a secret."""

    defaulted: list[str] = field(default_factory=list)
    untranslated: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


class Settings:
    """The variables. An empty one counts as unset. The accessors raise Refused (BadValue) for an invalid value."""

    def __init__(self, variables: Mapping[str, str]) -> None:
        self.given = {
            name: value.strip() for name, value in variables.items() if name.startswith(PREFIXES) and value.strip()
        }
        self.notes = Notes()

    def names(self, prefix: str) -> list[str]:
        return sorted(name for name in self.given if name.startswith(prefix))

    def text(self, name: str, default: str) -> str:
        if name not in self.given:
            self.notes.defaulted.append(f"{name}={default}")
        return self.given.get(name, default)

    def matching(self, name: str, pattern: str, expected: str) -> str | None:
        value = self.given.get(name)
        if value is not None and not re.fullmatch(pattern, value):
            raise bad_value(f"{name} must be {expected}, not {quoted(value)}.")
        return value

    def is_on(self, name: str, *, default: bool = True) -> bool:
        value = self.text(name, "true" if default else "false")
        if value.lower() not in BOOLEANS:
            raise bad_value(f"{name} must be true or false, not {quoted(value)}.")
        return BOOLEANS[value.lower()]

    def number(self, name: str, default: int, least: int, most: int, unit: str) -> int:
        value = self.text(name, str(default))
        if not (value.isdecimal() and len(value) < 20 and least <= int(value) <= most):
            raise bad_value(f"{name} must be a number of {unit} from {least} to {most}, not {quoted(value)}.")
        return int(value)


def quoted(value: str) -> str:
    """Quote a value for a message, unless it may contain another setting or the credentials of a URL."""
    if len(value) > _MAX_QUOTED_LENGTH or _MAY_HOLD_SECRET.search(value):
        return "the given value"
    return repr(value)


def bad_value(message: str) -> Refused:
    return Refused(message, reason="BadValue")
