"""Parse and format the lines of a Pod's log: JSON from Matriarch, and text from other programs."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from matriarch.common.console import printable
from matriarch.common.errors import Unavailable
from matriarch.common.text_limits import MAX_ERROR_EXCERPT

LEVELS = ("debug", "info", "warning", "error", "critical")
_LEVEL_NAMES = {"warn": "warning", "fatal": "error", "panic": "critical", "log": "info", "notice": "info"}
_LEVEL_WORD = re.compile(r"\b(DEBUG|INFO|LOG|NOTICE|WARN|WARNING|ERROR|FATAL|PANIC|CRITICAL)\d?\b")
_CONTINUATION = re.compile(r"\s|.{0,200}?\b(DETAIL|HINT|QUERY|CONTEXT|STATEMENT|LOCATION):  ")
_TRUNCATED_JSON = re.compile(r'\{"time": "[^"]*", "level": "(?P<level>\w+)"')  # the start of an overlong line
_MAX_PREFIX_LENGTH = 200  # A level's name after this position is part of the message.
_DETAILS = ("detail", "hint", "context", "internalQuery", "statement", "trace")


@dataclass(frozen=True, slots=True)
class Entry:
    time: datetime
    """When the node received the line."""
    pod: str
    container: str
    level: str
    message: str
    fields: Mapping[str, Any] | None = None
    """The whole object, if the line is JSON with a message."""

    def document(self) -> dict[str, Any]:
        time = self.time.isoformat(timespec="milliseconds")
        standard = {
            "time": time,
            "pod": self.pod,
            "container": self.container,
            "level": self.level,
            "message": self.message,
        }
        return standard | {key: value for key, value in (self.fields or {}).items() if key not in standard}


def level_named(word: str) -> str | None:
    word = word.strip().lower()
    return word if word in LEVELS else _LEVEL_NAMES.get(word)


def parse_entry(line: str, pod: str, container: str, previous: Entry | None) -> Entry:
    """Parse a line that starts with the kubelet's timestamp. A continuation of `previous` gets its level.

    Raises Unavailable for a line without a timestamp, which is the kubelet's own error message.
    """
    stamp, _, text = line.partition(" ")
    try:
        time = datetime.fromisoformat(stamp).astimezone(UTC)
    except ValueError:
        raise Unavailable(line[:MAX_ERROR_EXCERPT]) from None
    text = text.removesuffix("\r")
    try:
        fields = json.loads(text) if text.startswith("{") else None
    except (ValueError, RecursionError):
        fields = None
    if fields is not None and isinstance(message := fields.get("message", fields.get("msg")), str):
        return Entry(time, pod, container, level_named(str(fields.get("level"))) or "info", message, fields)

    word = _LEVEL_WORD.search(text, 0, _MAX_PREFIX_LENGTH)
    continuation = _CONTINUATION.match(text)
    if word is None and (truncated := _TRUNCATED_JSON.match(text)):
        return Entry(time, pod, container, level_named(truncated["level"]) or "info", text)
    if previous is not None and continuation and (word is None or word.start() >= continuation.end()):
        return Entry(time, pod, container, previous.level, text)
    level = level_named(word[1]) if word else None
    return Entry(time, pod, container, level or "info", text)


def format_entry(entry: Entry) -> str:
    """Format an entry for a terminal. Further lines are indented, so that a message cannot imitate an entry."""
    fields = entry.fields or {}
    source = str(fields.get("logger") or entry.container).removeprefix("matriarch.")
    if "user" in fields:
        source += f" {fields['user']}@{fields.get('database', '')}"
    code = f" [{fields['sqlstate']}]" if "sqlstate" in fields else ""
    time = entry.time.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    parts = [f"{time} {entry.pod} {entry.level.upper():<7} {source}: {entry.message}{code}"]
    parts += [f"{key}: {fields[key]}" for key in _DETAILS if fields.get(key)]
    lines = [line for part in parts for line in part.rstrip().split("\n")]
    return "\n    ".join(printable(line.expandtabs(4)) for line in lines)
