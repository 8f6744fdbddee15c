"""Choose the variables of a Migration's command for its rehearsal.

The copy is the only server in the rehearsal's Pod, and has only the migrated database. Every address of a PostgreSQL
server is therefore replaced by the Pod's own. The migrated database is then the copy, and any other does not exist.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from urllib.parse import quote

from matriarch.api.migration import CommandVariable
from matriarch.decide.migration.spellings import find_all_settings, format_keywords, keyword_pieces
from matriarch.resources import sqlite

_HOST = "127.0.0.1"
_PORT = "5432"
_ROUTE = re.compile("^(pooler-ro|pooler|home)-")  # The Secret has these keys for each way to the database.
_URL = re.compile(r"""(?P<start>\b(?:postg|pg|psql|ecto)[\w+]*://(?:[^\s/]*@)?)[^\s/?'"]*(?P<path>[^\s?'"]*)[^\s'"]*""")


def rehearsal_variables(
    variables: Sequence[CommandVariable], app_secret: str, *, database: str, role: str
) -> list[CommandVariable]:
    """A rehearsal gets no Secret. In place of the application's, it gets the same keys for the copy."""
    url = f"postgresql://{quote(role, safe='')}@{_HOST}:{_PORT}/{quote(database, safe='')}"
    copy = {
        "uri": url,
        "uri-libpq": url,
        "jdbc-uri": f"jdbc:postgresql://{_HOST}:{_PORT}/{quote(database, safe='')}?user={quote(role, safe='')}",
        "host": _HOST,
        "port": _PORT,
        "dbname": database,
        "user": role,
        "username": role,
        "password": "rehearsal",  # The copy accepts any.
        "pgpass": "*:*:*:*:rehearsal\n",
        "ca.crt": "",
    }
    values = _confined({each.name: each.value for each in variables if each.value and each.secret_key_ref is None})
    for variable in variables:
        reference = variable.secret_key_ref
        if variable.value is None and reference is not None and reference.name == app_secret:
            key = _ROUTE.sub("", reference.key)
            if key in copy:
                values[variable.name] = copy[key]
    return [variable.model_copy(update={"value": values.get(variable.name, variable.value)}) for variable in variables]


def sqlite_rehearsal_command(
    command: Sequence[str], variables: Sequence[CommandVariable], app_secret: str
) -> list[str]:
    """Return a command that first points each variable that names the database's file at the copy.

    Only the Job knows the copy's path, which it passes in DATABASE_URL.
    """
    exports = []
    for variable in variables:
        value = variable.value or ""
        reference = variable.secret_key_ref
        if variable.value is None and reference is not None and reference.name == app_secret:
            value = sqlite.SECRET_VALUES.get(reference.key, "")
        before, path, after = value.partition(sqlite.DATABASE_PATH)
        if path and variable.name.isidentifier():
            exports.append(f'export {variable.name}={shlex.quote(before)}"$copy"{shlex.quote(after)}')
    if not exports:
        return list(command)
    script = "; ".join(['copy="${DATABASE_URL#file:}"', *exports, 'exec "$@"'])
    return ["sh", "-c", script, "sh", *command]


def _confined(values: dict[str, str]) -> dict[str, str]:
    confined = {}
    for name, value in values.items():
        if pieces := keyword_pieces(value):
            confined[name] = format_keywords({**pieces, "host": _HOST, "port": _PORT}, value)
        else:  # The parameters are left out, because they may also name a host.
            confined[name] = _URL.sub(rf"\g<start>{_HOST}:{_PORT}\g<path>", value)
    for setting in find_all_settings(values):
        if "host" in setting.names:
            confined[setting.names["host"]] = _HOST
        if "port" in setting.names:
            confined[setting.names["port"]] = _PORT
    return confined
