"""The `move` command."""

from __future__ import annotations


def move() -> None:
    """Copy a SQLite database into PostgreSQL."""
    raise NotImplementedError
