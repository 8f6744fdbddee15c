"""Compare database addresses, and write one in the form that an application's variable already has."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote, urlencode

from matriarch.common.database_url import is_sqlite_url, sqlite_path, unwrap_url
from matriarch.common.database_variables import DatabaseSetting, Piece
from matriarch.common.errors import Refused
from matriarch.decide.migration.spellings import format_keywords, keyword_pieces
from matriarch.sql.url import parse_url

_LOCAL_HOSTS = ("", "localhost", "127.0.0.1", "::1")
_SQLITE_PREFIX = re.compile(r"(?:jdbc:)?sqlite3?(?:\+\w+)?:(?:///?)?|file:", re.IGNORECASE)
_POSTGRESQL_SCHEME_PREFIXES = ("postg", "jdbc:postg", "psql", "ecto", "pg", "timescale")
_SCHEMA_PARAMETER = re.compile(r"[?&]schema=([^&]*)")
_HOST_WITH_PORT = re.compile(r"[\w.-]+:\d+")
_USUAL_SUFFIXES: Mapping[Piece, tuple[str, ...]] = {
    "host": ("HOST",),
    "port": ("PORT",),
    "user": ("USER", "USERNAME"),
    "password": ("PASSWORD",),
}


@dataclass(frozen=True, slots=True)
class Address:
    name: str  # of a PostgreSQL database, or the real path of a SQLite file
    server: str = ""


def read_addresses(url: str | None, folders: Sequence[Path]) -> set[Address]:
    """Return what a URL can mean. A relative path may start in any of the folders."""
    if not url:
        return set()
    if is_sqlite_url(url):
        _, _, path_and_query = unwrap_url(url).partition(":")
        path = _without_query(path_and_query).removeprefix("//")
        readings = (path, unquote(path), path.removeprefix("/"))  # sqlite:///PATH is relative for SQLAlchemy.
        valid_paths = [reading for reading in readings if "\0" not in reading]
        return {Address(os.path.realpath(folder / valid_path)) for folder in folders for valid_path in valid_paths}
    try:
        settings = parse_url(url).settings
    except Refused:
        return set()
    host = settings.get("host", "").lower()
    if host in _LOCAL_HOSTS:
        host = "localhost"
    name = settings.get("dbname") or settings.get("user", "")
    return {Address(name, f"{host}:{settings.get('port', '5432')}")}


def format_url(url: str, like: str, *, is_copy: bool) -> str:
    """Write the URL with the scheme of `like`, which may select a driver. A SQLite path stays a path.

    `is_copy` means that the URL names a temporary copy of the database, instead of the user's own.
    """
    if is_sqlite_url(url):
        return _format_sqlite_url(url, like)
    if keyword_pieces(like):
        return format_keywords(_pieces(url), like)
    if is_copy:
        return _format_copy_url(url, like)
    return _format_server_url(url, like)


def _pieces(url: str) -> dict[Piece, str]:
    parsed = parse_url(url)
    return {
        "host": parsed.settings.get("host", ""),
        "port": parsed.settings.get("port", "5432"),
        "name": parsed.settings.get("dbname", ""),
        "user": parsed.settings.get("user", ""),
        "password": parsed.password or "",
    }


def _scheme(url: str) -> str:
    return url.partition("://")[0]


def _without_scheme(url: str) -> str:
    return url.partition("://")[2]


def _without_query(url: str) -> str:
    return url.partition("?")[0]


def _format_sqlite_url(url: str, like: str) -> str:
    if prefix := _SQLITE_PREFIX.match(like):
        return f"{prefix[0]}{sqlite_path(url)}"
    is_path = like and "://" not in like
    return str(sqlite_path(url)) if is_path else f"file:{sqlite_path(url)}"


def _format_server_url(url: str, like: str) -> str:
    """Keep the user's URL with its parameters, and take only SQLAlchemy's driver from `like`."""
    scheme = _scheme(like)
    if scheme.startswith("postgresql+"):
        return f"{scheme}://{_without_scheme(unwrap_url(url))}"
    return unwrap_url(url)


def _format_copy_url(url: str, like: str) -> str:
    scheme = _scheme(like)
    if not scheme.startswith(_POSTGRESQL_SCHEME_PREFIXES):
        scheme = "postgresql"
    parsed = parse_url(url)
    location = _without_query(_without_scheme(url))  # Drivers disagree on parameters.
    parameters = {}
    if scheme.startswith("jdbc:"):
        location = location.rpartition("@")[2]
        parameters = {"user": parsed.settings["user"], "password": parsed.password}
    if schema := _SCHEMA_PARAMETER.search(like):  # Only Prisma accepts it. PGOPTIONS has it for the others.
        parameters["schema"] = parsed.schema or unquote(schema[1])
    return f"{scheme}://{location}?{urlencode(parameters)}".removesuffix("?")


def format_setting(url: str, setting: DatabaseSetting, values: Mapping[str, str], *, is_copy: bool) -> dict[str, str]:
    """Return the values that point the setting's variables at the URL."""
    variable = setting.variable
    if not can_hold(setting, url):
        return {variable: os.devnull}  # The tool then fails, instead of migrating the database that was named here.
    if "url" in setting.names or "path" in setting.names:
        return {variable: format_url(url, values[variable].strip(), is_copy=is_copy)}

    pieces = _pieces(url)
    if "host" in setting.names and _HOST_WITH_PORT.fullmatch(values[setting.names["host"]]):
        pieces["host"] += f":{pieces['port']}"
    # Applications read DB_PORT with a default, so a project may not set it. The copy never has the default port.
    stem = setting.names.get("host", variable).rpartition("_")[0]
    changes = {}
    for piece, value in pieces.items():
        if piece in setting.names:
            changes[setting.names[piece]] = value
        elif stem and value:
            changes |= {f"{stem}_{suffix}": value for suffix in _USUAL_SUFFIXES.get(piece, ())}
    return changes


def can_hold(setting: DatabaseSetting, url: str) -> bool:
    """A path cannot name a server, and a host cannot name a file."""
    return "url" in setting.names or ("path" in setting.names) == is_sqlite_url(url)
