"""Write notes and warnings to stderr, for the command and for `serve`."""

from __future__ import annotations

import contextlib
import sys
from datetime import UTC, datetime


def note(text: str) -> None:
    with contextlib.suppress(OSError):  # A closed terminal must not interrupt the clean-up.
        sys.stderr.write(text + "\n")
        sys.stderr.flush()


def warn(*warnings: str) -> None:
    for warning in warnings:
        note(f"warning: {printable(warning)}")


def printable(text: str) -> str:
    return "".join(c if c.isprintable() else "?" for c in text)


def ago(timestamp: str, now: datetime | None = None) -> str:
    """Format an RFC 3339 time as an age such as `7h ago`. Return any other text unchanged."""
    try:
        seconds = ((now or datetime.now(UTC)) - datetime.fromisoformat(timestamp)).total_seconds()
    except ValueError:
        return timestamp
    for unit, length in (("d", 86400), ("h", 3600), ("m", 60)):
        if seconds >= 2 * length:
            return f"{int(seconds // length)}{unit} ago"
    return f"{max(int(seconds), 0)}s ago"
