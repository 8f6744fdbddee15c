"""Leave out the settings of roles and databases that a newer target rejects. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable

_NAME = r'"(?:[^"]|"")+"'
# As StoredSetting.set_sql spells it. This cannot match inside a name or a value, where quotes are doubled.
_REMOVED_IN_19 = re.compile(
    rf"""ALTER (?:ROLE ALL|(?:ROLE|DATABASE) {_NAME}(?: IN DATABASE {_NAME})?) """
    r"""SET "(?P<name>escape_string_warning|standard_conforming_strings(?=" TO '(?i:of|f|n|0)))" TO '\w+';"""
)


def without_removed_settings(sql: str, major: int, warn: Callable[[str], None]) -> str:
    """Return the backup's SQL for roles, or for a database's properties, as a server of version `major` accepts it."""
    if major < 19:
        return sql
    for name in sorted({match["name"] for match in _REMOVED_IN_19.finditer(sql)}):
        warn(
            f"The setting {name} was not restored. In PostgreSQL {major}, a backslash in an ordinary string literal "
            "is never an escape, so check the application's SQL and functions."
        )
    return _REMOVED_IN_19.sub("", sql)
