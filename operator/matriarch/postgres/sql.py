"""Quote names and strings for statements that cannot take parameters, such as DDL. Pure."""

from __future__ import annotations

from collections.abc import Iterable


def quote(*parts: str) -> str:
    """Return a quoted identifier, for PostgreSQL or SQLite. Several parts make a qualified name."""
    return ".".join('"' + part.replace('"', '""') + '"' for part in parts)


def quote_list(names: Iterable[str]) -> str:
    return ", ".join(map(quote, names))


def literal(text: str) -> str:
    """Return a string constant that has the same value under every `standard_conforming_strings`."""
    quoted = "'" + text.replace("'", "''") + "'"
    return "E" + quoted.replace("\\", "\\\\") if "\\" in text else quoted
