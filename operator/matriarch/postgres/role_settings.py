"""Turn the settings that pg_db_role_setting stores back into SQL. Pure."""

from __future__ import annotations

from matriarch.postgres.sql import literal, quote

# These parameters take lists. Each item is quoted separately, because otherwise `a, b` would become one name.
LISTS = ("local_preload_libraries", "search_path", "session_preload_libraries", "shared_preload_libraries",
         "temp_tablespaces", "unix_socket_directories")  # fmt: skip


def assignment(item: str) -> str:
    """Convert a `name=value` item of pg_db_role_setting to the clause that follows SET."""
    name, _, value = item.partition("=")
    return f"{parameter_name(name)} TO {setting_value(name, value)}"


def setting_value(name: str, value: str) -> str:
    if name.lower() not in LISTS:
        return literal(value)
    return ", ".join(literal(part) for part in split_list(value)) or literal("")


def parameter_name(name: str) -> str:
    return ".".join(quote(part) for part in name.split("."))


def split_list(value: str) -> list[str]:
    """Split the value of a list parameter at its commas. Items with special characters are in double quotes."""
    items: list[str] = []
    current = ""
    quoted = False
    was_quoted = False
    position = 0
    while position < len(value):
        sign = value[position]
        if quoted and sign == '"' and value[position + 1 : position + 2] == '"':
            current += '"'
            position += 1
        elif sign == '"':
            quoted = not quoted
            was_quoted = True
        elif sign == "," and not quoted:
            items.append(current if was_quoted else current.strip())
            current = ""
            was_quoted = False
        elif quoted or not (sign.isspace() and (was_quoted or not current)):
            current += sign
        position += 1
    if current or was_quoted:
        items.append(current if was_quoted else current.strip())
    return items
