"""Quote identifiers. SQLite and PostgreSQL use the same rule."""

from __future__ import annotations

from collections.abc import Iterable


def quote(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def quote_all(names: Iterable[str]) -> str:
    return ", ".join(map(quote, names))
