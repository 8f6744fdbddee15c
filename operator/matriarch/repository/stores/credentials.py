"""Read a store's secrets. A spec only refers to them, so that it can be logged and serialized.

In a Pod, `credentials` is the folder of a mounted Secret. The command line holds its secrets in memory instead.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

_held: dict[str, Mapping[str, str]] = {}


def in_memory(files: Mapping[str, str]) -> str:
    """Return a value for a spec's `credentials` that stands for these files in this process."""
    reference = f"memory:{len(_held)}"
    _held[reference] = files
    return reference


def read_secret(credentials: str, name: str) -> str | None:
    if credentials in _held:
        return _held[credentials].get(name)
    try:
        return (Path(credentials) / name).read_text(errors="replace") if credentials else None
    except (FileNotFoundError, NotADirectoryError):
        return None
