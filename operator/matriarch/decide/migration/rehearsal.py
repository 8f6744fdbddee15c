"""Decide whether a deploy is rehearsed, for the command and for a Migration. Pure."""

from __future__ import annotations


def should_rehearse(requested: bool | None, *, backs_up: bool, is_harmless: bool) -> bool:
    """`requested` is the user's choice, if any. `is_harmless` comes from `migrations/harmless.py`."""
    if not backs_up:  # The copy is restored from the backup.
        return False
    if requested is not None:
        return requested
    return not is_harmless


def without_rehearsal_advice(option: str) -> str:
    """Name the way out of a rehearsal that could not run, or in which a migration failed."""
    return f"If the migrations cannot be rehearsed here, deploy with {option}, which compares no values."
