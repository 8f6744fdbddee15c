"""Strip row data from PostgreSQL errors before they appear in logs or status messages."""

from __future__ import annotations

import asyncpg

_MAX_LENGTH = 300


def safe_error_text(error: Exception) -> str:
    """Return the error's primary message, without the detail that asyncpg appends, which can contain a row or key."""
    text = str(error.args[0]) if isinstance(error, asyncpg.PostgresError) and error.args else str(error)
    return " ".join(text.split())[:_MAX_LENGTH] or type(error).__name__
