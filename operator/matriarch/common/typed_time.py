"""Read a time as people copy it from psql, the server log or `date`."""

from __future__ import annotations

import re
from datetime import datetime


def to_rfc3339(text: str) -> str:
    """Convert a time such as `2026-03-01 14:05:00+00` or `2026-03-01 14:05 UTC`. Return other text unchanged.

    Other zone abbreviations are not read, because they are ambiguous: IST is used in India, Ireland and Israel.
    """
    cleaned = re.sub(r"\s*(UTC|GMT|Z)$", "+00", text.strip().strip("\"'"), flags=re.IGNORECASE)
    try:
        time = datetime.fromisoformat(re.sub(r"\s+(?=[+-][\d:]+$)", "", cleaned))
    except ValueError:
        return text
    return text if time.tzinfo is None else time.isoformat().replace("+00:00", "Z")
