"""Collect what the check of a move finds. Problems stop the move; notices do not.

A finding never contains a value, which could be a secret. It names a row by its key.
"""

from __future__ import annotations

import enum
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TextIO

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

MAX_KEYS = 100  # per finding in memory; the report file receives all of them
_UUID_LENGTH = 36
_SHORTENED_LENGTH = 12

Key = Mapping[str, object]


class Problem(enum.StrEnum):
    # Values.
    WRONG_TYPE = "WrongType"
    OUT_OF_RANGE = "OutOfRange"
    LOST_PRECISION = "LostPrecision"
    AMBIGUOUS_UNIT = "AmbiguousUnit"
    UNKNOWN_TIME_ZONE = "UnknownTimeZone"
    VALUE_CHANGED = "ValueChanged"
    TOO_LONG = "TooLong"
    NUL_CHARACTER = "NulCharacter"
    INVALID_UTF8 = "InvalidUtf8"
    NOT_IN_ENUM = "NotInEnum"
    INVALID_VALUE = "InvalidValue"
    NULL_NOT_ALLOWED = "NullNotAllowed"
    ORPHAN = "Orphan"
    DUPLICATE = "Duplicate"
    # Tables and columns.
    NO_TARGET = "NoTarget"
    NO_SOURCE = "NoSource"
    UNREADABLE = "Unreadable"
    NOT_OWNER = "NotOwner"
    TRIGGER = "Trigger"
    TARGET_NOT_EMPTY = "TargetNotEmpty"


class Notice(enum.StrEnum):
    LEFT_OUT = "LeftOut"
    NOT_IN_SOURCE = "NotInSource"
    MIXED_DATE_FORMATS = "MixedDateFormats"
    EPOCH_SECONDS = "EpochSeconds"
    TRIGGER_DISABLED = "TriggerDisabled"
    REPLACED = "Replaced"
    ROUNDED = "Rounded"
    ASSUMED_UTC = "AssumedUtc"
    SEQUENCE_NOT_ADVANCED = "SequenceNotAdvanced"
    VIEW_NOT_REFRESHED = "ViewNotRefreshed"
    # Indexes, constraints, triggers and collations of the source that an existing table lacked.
    RULE_CREATED = "RuleCreated"
    NOT_IN_TARGET = "NotInTarget"
    # Creating the schema.
    NOT_TRANSLATED = "NotTranslated"
    TYPE_CHANGED = "TypeChanged"
    TABLE_EXISTS = "TableExists"
    HAS_MIGRATIONS = "HasMigrations"


@dataclass(slots=True)
class Finding:
    """One kind of finding in a table or column, with the number of affected rows and the first of their keys."""

    reason: Problem | Notice
    table: str
    column: str | None
    message: str
    rows: int = 0
    keys: list[Key] = field(default_factory=list)


class Findings:
    """Groups findings in bounded memory, and writes every single one to `report` as a line of JSON."""

    def __init__(self, report: TextIO | None = None) -> None:
        self._report = report
        self._groups: dict[tuple[str, str, str | None, str], Finding] = {}

    def add(
        self, reason: Problem | Notice, table: str, column: str | None, message: str, key: Key | None = None
    ) -> None:
        finding = self._groups.setdefault((reason, table, column, message), Finding(reason, table, column, message))
        if key is not None:
            key = {name: value.hex() if isinstance(value, bytes) else value for name, value in key.items()}
            finding.rows += 1
            if len(finding.keys) < MAX_KEYS:
                finding.keys.append(key)
        if self._report is not None:
            level = "problem" if isinstance(reason, Problem) else "notice"
            line = {"level": level, "reason": reason, "table": table, "column": column, "key": key, "message": message}
            try:
                self._report.write(json.dumps(line) + "\n")
            except OSError as error:
                raise Refused(f"Cannot write the report: {error.strerror}.", reason=Reason.BAD_SPEC) from None

    @property
    def problems(self) -> list[Finding]:
        return [finding for finding in self._groups.values() if isinstance(finding.reason, Problem)]

    @property
    def notices(self) -> list[Finding]:
        return [finding for finding in self._groups.values() if isinstance(finding.reason, Notice)]


def shorten_key(key: Key) -> Key:
    """Cut text that is longer than a UUID, because a long key may be a token."""
    shortened = dict(key)
    for name, value in key.items():
        if isinstance(value, str) and len(value) > _UUID_LENGTH:
            shortened[name] = value[:_SHORTENED_LENGTH] + "..."
    return shortened


def format_key(key: Key) -> str:
    return " ".join(f"{name}={json.dumps(value, ensure_ascii=False)}" for name, value in shorten_key(key).items())
