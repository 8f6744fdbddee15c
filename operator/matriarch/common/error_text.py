"""PostgreSQL's words in messages that people show around."""

from __future__ import annotations

import asyncpg

_LONGEST = 300


def safe_error_text(error: Exception) -> str:
    """Its first sentence: the detail that asyncpg puts after it may be a whole row, or a key."""
    text = str(error.args[0]) if isinstance(error, asyncpg.PostgresError) and error.args else str(error)
    return " ".join(text.split())[:_LONGEST] or type(error).__name__
