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
from matriarch.sql.url import parse_url

_LOCAL_HOSTS = ("", "localhost", "127.0.0.1", "::1")
_SQLITE_PREFIX = re.compile(r"(?:jdbc:)?sqlite3?(?:\+\w+)?:(?:///?)?|file:", re.IGNORECASE)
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
        path = unwrap_url(url).partition(":")[2].partition("?")[0].removeprefix("//")
        readings = (path, unquote(path), path.removeprefix("/"))  # sqlite:///PATH is relative for SQLAlchemy.
        return {Address(os.path.realpath(folder / each)) for folder in folders for each in readings if "\0" not in each}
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
    """Write the URL with the scheme of `like`, which may select a driver. A SQLite path stays a path."""
    if is_sqlite_url(url):
        if prefix := _SQLITE_PREFIX.match(like):
            return f"{prefix[0]}{sqlite_path(url)}"
        is_path = like and "://" not in like
        return str(sqlite_path(url)) if is_path else f"file:{sqlite_path(url)}"
    scheme = like.partition("://")[0]
    if not is_copy:
        names_driver = scheme.startswith("postgresql+")
        return f"{scheme}://{unwrap_url(url).partition('://')[2]}" if names_driver else unwrap_url(url)

    if not scheme.startswith(("postg", "jdbc:postg", "pgsql", "psql", "ecto")):
        scheme = "postgresql"
    parsed = parse_url(url)
    location = url.partition("://")[2].partition("?")[0]  # Drivers disagree on parameters.
    parameters = {}
    if scheme.startswith("jdbc:"):
        location = location.rpartition("@")[2]
        parameters = {"user": parsed.settings["user"], "password": parsed.password}
    if schema := re.search(r"[?&]schema=([^&]*)", like):  # Only Prisma accepts it. PGOPTIONS has it for the others.
        parameters["schema"] = parsed.schema or unquote(schema[1])
    return f"{scheme}://{location}?{urlencode(parameters)}".removesuffix("?")


def format_setting(url: str, setting: DatabaseSetting, values: Mapping[str, str], *, is_copy: bool) -> dict[str, str]:
    """Return the values that point the setting's variables at the URL."""
    variable = setting.variable
    if not can_hold(setting, url):
        return {variable: os.devnull}  # The tool then fails, instead of migrating the database that was named here.
    if "url" in setting.names or "path" in setting.names:
        return {variable: format_url(url, values[variable].strip(), is_copy=is_copy)}

    parsed = parse_url(url)
    pieces: dict[Piece, str] = {
        "host": parsed.settings.get("host", ""),
        "port": parsed.settings.get("port", "5432"),
        "name": parsed.settings.get("dbname", ""),
        "user": parsed.settings.get("user", ""),
        "password": parsed.password or "",
    }
    if "host" in setting.names and re.fullmatch(r"[\w.-]+:\d+", values[setting.names["host"]]):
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
