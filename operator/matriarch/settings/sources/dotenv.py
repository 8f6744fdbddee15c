"""Read `.env` and its relatives, such as `.env.local` and `app.env`, as the application sees them."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from matriarch.common.database_variables import DatabaseSetting, find_settings, postgresql_url
from matriarch.settings.env_file import Variable, decode, read_variables

MAX_FILE_BYTES = 1 << 20
_DOTENV = re.compile(r"\.env([.-].+)?|.+\.env|\.envrc|\.flaskenv|\.dev\.vars")
_NOT_IN_USE = re.compile(r"example|sample|templ|\.(dist|tpl|bak|backup|old|orig|save|swp)\b|~$|^matriarch\.env$")


def is_dotenv(name: str) -> bool:
    return bool(_DOTENV.fullmatch(name)) and not _NOT_IN_USE.search(name)


def read_content(path: Path) -> bytes:
    """Return an application's settings file, or nothing if there is none. Raises OSError."""
    if not path.is_file():  # `.env` is also a common name for a virtual environment.
        return b""
    with path.open("rb") as file:
        return file.read(MAX_FILE_BYTES)


def read_text(path: Path) -> str:
    """Like `read_content`, and raises Refused if the file is not UTF-8."""
    return decode(read_content(path), os.path.relpath(path))


def read_layers(*paths: Path) -> dict[str, Variable]:
    """Return the variables of these files, of which the last one wins."""
    contents = [(os.path.relpath(path), read_content(path)) for path in dict.fromkeys(paths)]
    return {variable.name: variable for variable in read_variables(contents, os.environ, environment_wins=True)}


def read_values(*paths: Path) -> dict[str, str]:
    return {name: variable.text for name, variable in read_layers(*paths).items()}


def read_dotenv(path: Path, *, with_exported: bool) -> list[DatabaseSetting]:
    """Return the settings that this file contributes to. Those with an unreadable line are left out.

    `.env.production.local` builds on `.env.production`, and both build on `.env`.
    """
    variables = read_layers(path.with_name(".env"), path.with_name(path.name.removesuffix(".local")), path)
    defined_here = {name for name, variable in variables.items() if variable.file == os.path.relpath(path)}
    if with_exported:
        variables |= {name: Variable(name, os.environ[name]) for name in variables if os.environ.get(name)}
    # An unreadable piece must stay in its group. Without it, libpq's default could lead to another database.
    values = {name: "unreadable" if variable.problem else variable.text for name, variable in variables.items()}

    settings: list[DatabaseSetting] = []
    for setting in find_settings(values):
        names = setting.names.values()
        if defined_here.isdisjoint(names):
            continue
        if not any(variables[name].problem for name in names):
            settings.append(setting)
    if any(setting.url for setting in settings):
        return settings
    return [_named_after_user(setting, values) for setting in settings]


def _named_after_user(setting: DatabaseSetting, values: Mapping[str, str]) -> DatabaseSetting:
    """Without a name, PostgreSQL's image and libpq both take the user's."""
    if setting.names.get("user") not in ("POSTGRES_USER", "PGUSER") or "host" not in setting.names:
        return setting
    pieces = {piece: values[name].strip() for piece, name in setting.names.items()}
    return replace(setting, url=postgresql_url({**pieces, "name": pieces["user"]}))
