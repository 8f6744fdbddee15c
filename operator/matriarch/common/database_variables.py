"""Recognise database settings among variables, whichever framework reads them. Pure.

A setting is either one variable with a URL, or a group of pieces such as DB_HOST, DB_NAME and DB_USER.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal
from urllib.parse import quote, urlencode

Piece = Literal["url", "engine", "host", "port", "name", "user", "password", "sslmode", "path"]
Engine = Literal["postgresql", "sqlite", "other"]

_PIECES: Mapping[Piece, str] = {
    "engine": "ENGINE|CONNECTION|CLIENT|DRIVER|DIALECT|ADAPTER|TYPE|VENDOR|BACKEND|PROVIDER",
    "host": "HOST_?NAME|HOST|SERVER|ADDRESS|ADDR",
    "port": "PORT",
    "user": "USER_?NAME|USER",
    "password": "PASSWORD|PASSWD|PASS|PWD",
    "sslmode": "SSL_?MODE",
    "path": "FILE_?NAME|FILE_?PATH|FILE|PATH|STORAGE",
    "name": "DB_?NAME|DATABASE_NAME|DATABASE|NAME|DB",
}
_STAGE = r"(?P<stage>_(?:DEV|DEVELOPMENT|LOCAL|TEST|TESTING|STAGING|PROD|PRODUCTION))?"
_PIECE_NAME = re.compile(
    r"(?P<stem>\w*?)_+(?:" + "|".join(f"(?P<{piece}>{words})" for piece, words in _PIECES.items()) + ")" + _STAGE
)
_JOINED_PREFIX = re.compile(r"(^|_)(PG|DB)(?=HOST|PORT|USER|PASS|NAME|DATABASE|SSLMODE)")  # as in PGHOST
_POSTGRESQL_WORDS = frozenset({"POSTGRES", "POSTGRESQL", "PG", "PGSQL", "PSQL"})
_DATABASE_WORDS = _POSTGRESQL_WORDS | {"DB", "DATABASE", "DATASOURCE", "SQL", "SQLITE", "RDS", "TYPEORM"}
_OTHER_ENGINE = re.compile(
    "mysql|maria|trilogy|mssql|sqlsrv|sqlserver|oracle|mongo|redis|clickhouse|influx", re.IGNORECASE
)
_OTHER_PORTS = ("3306", "1433", "1521", "6379", "27017")  # MySQL, SQL Server, Oracle, Redis, MongoDB
_POSTGRESQL_URL = re.compile(r"(?:jdbc:)?(?:postgres|postgresql|postgis|pgsql|psql|ecto)(?:\+\w+)?://", re.IGNORECASE)
_SQLITE_URL = re.compile(r"(?:jdbc:)?sqlite3?(?:\+\w+)?:", re.IGNORECASE)
_SQLITE_FILE = re.compile(r"(?:file:)?[^:?]+\.(?:db|db3|sqlite|sqlite3)(?:\?.*)?", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class DatabaseSetting:
    names: Mapping[Piece, str]  # the variable that holds each piece
    url: str | None = field(repr=False)  # None if the pieces lack the database's name. A path stays relative.

    @property
    def variable(self) -> str:
        """The variable that identifies this setting."""
        order: tuple[Piece, ...] = ("url", "path", "name", "host")
        return next(self.names[piece] for piece in (*order, *self.names) if piece in self.names)


def find_settings(variables: Mapping[str, str]) -> list[DatabaseSetting]:
    """Return the settings of PostgreSQL and SQLite databases, URLs first. An empty variable counts as unset."""
    values = {name: value.strip() for name, value in variables.items() if value.strip()}
    settings = []
    groups: dict[tuple[str, ...], dict[Piece, str]] = {}
    for name, value in values.items():
        names_database = not _DATABASE_WORDS.isdisjoint(name.upper().split("_"))
        url = standard_url(value)
        if url and (names_database or not value.startswith("file:") or _SQLITE_FILE.fullmatch(value)):
            settings.append(DatabaseSetting({"url": name}, url))
        elif parts := _split_name(name, value):
            stem, piece = parts
            groups.setdefault(stem, {}).setdefault(piece, name)
        elif names_database and _SQLITE_FILE.fullmatch(value):
            settings.append(DatabaseSetting({"path": name}, f"sqlite:{value}"))

    return settings + _settings_of_groups(groups, values)


def _settings_of_groups(
    groups: Mapping[tuple[str, ...], Mapping[Piece, str]], values: Mapping[str, str]
) -> list[DatabaseSetting]:
    engines = {stem: _group_engine(stem, names, values) for stem, names in groups.items()}
    postgresql_stems = [stem for stem in groups if engines[stem] == "postgresql"]
    settings: list[DatabaseSetting] = []
    for stem, names in groups.items():
        if engines[stem] == "postgresql":
            related = [groups[other] for other in postgresql_stems if _scope(other) == _scope(stem)]
            if setting := _postgresql_setting(names, related, values):
                settings.append(setting)
        elif engines[stem] == "sqlite":
            path = names.get("path") or names.get("name")
            if path and ":memory:" not in values[path]:
                settings.append(DatabaseSetting({"path": path}, f"sqlite:{values[path]}"))
    return settings


def _postgresql_setting(
    names: Mapping[Piece, str], related: list[Mapping[Piece, str]], values: Mapping[str, str]
) -> DatabaseSetting | None:
    """Complete a group with the pieces of related ones.

    Projects mix spellings, as in DB_HOST beside the POSTGRES_DB that PostgreSQL's image requires.
    """
    if "name" not in names and any("name" in group for group in related):
        return None  # The group that names the database includes these pieces.
    merged: dict[Piece, str] = {}
    for group in (*related, names):
        merged.update(group)
    merged.pop("path", None)
    if not merged:
        return None
    pieces = {piece: values[name] for piece, name in merged.items()}
    return DatabaseSetting(merged, postgresql_url(pieces) if "name" in pieces else None)


def standard_url(text: str) -> str | None:
    """Return a database URL with a scheme that Matriarch reads, or None if the text is no such URL."""
    if _POSTGRESQL_URL.match(text):
        return re.sub("^(?:ecto|psql):", "postgresql:", text)
    if ":memory:" in text or "mode=memory" in text:
        return None
    if scheme := _SQLITE_URL.match(text):
        return "sqlite:" + text[scheme.end() :]
    return text if text.startswith("file:") else None


def engine_named(text: str) -> Engine | None:
    """Return the engine behind the name of a driver, an adapter or a URL's scheme."""
    if re.search("sqlite|spatialite", text, re.IGNORECASE):
        return "sqlite"
    if re.search("postg|psql|^pg", text, re.IGNORECASE):
        return "postgresql"
    return "other" if _OTHER_ENGINE.search(text) else None


def is_main_setting(name: str) -> bool:
    """Return whether the variable is about the application's own database, like DB_HOST and unlike TEST_DB_HOST."""
    parts = _split_name(re.sub("_(URL|URI|DSN)$", "_HOST", name), "")
    return parts is not None and not _scope(parts[0])


def names_other_engine(name: str, value: str) -> bool:
    """Return whether a database's variable selects an engine such as MySQL."""
    parts = _split_name(name, value)
    if "://" in value or (parts and parts[1] == "engine"):
        return engine_named(value.partition("://")[0]) == "other"
    return False


def postgresql_url(pieces: Mapping[Piece, str], options: Mapping[str, str] | None = None) -> str:
    """Join the values of pieces. libpq's defaults apply to the missing ones."""
    parameters = dict(options or {})
    if pieces.get("sslmode"):
        parameters["sslmode"] = pieces["sslmode"]
    host = pieces.get("host", "")
    port = pieces.get("port", "")
    if re.fullmatch(r"[\w.-]+:\d+", host):
        host, _, port = host.partition(":")
    address = quote(host, safe="")
    if port and host:
        address += ":" + quote(port, safe="")
    elif port:
        parameters["port"] = port
    login = quote(pieces.get("user", ""), safe="")
    if pieces.get("password"):
        login += ":" + quote(pieces["password"], safe="")
    if login:
        address = f"{login}@{address}"
    url = f"postgresql://{address}/{quote(pieces.get('name', ''), safe='')}"
    return f"{url}?{urlencode(parameters, quote_via=quote)}" if parameters else url


def _split_name(name: str, value: str) -> tuple[tuple[str, ...], Piece] | None:
    """Return the words that the variables of one group share, and the piece that this one holds."""
    name = name.upper()
    if name in ("DB", "DATABASE") and not _SQLITE_FILE.fullmatch(value):
        return (name,), "engine" if engine_named(value) else "name"
    name = _JOINED_PREFIX.sub(r"\1\2_", name)
    # In SHOP_DB_NAME the stem is SHOP_DB, and in POSTGRES_DB_NAME it is POSTGRES_DB, like that of POSTGRES_DB_HOST.
    match = _PIECE_NAME.fullmatch(re.sub("_(DB|DATABASE)_NAME", r"_\1__NAME", name))
    if match is None:
        return None
    stem = tuple(filter(None, (match["stem"] + (match["stage"] or "")).split("_")))
    if _DATABASE_WORDS.isdisjoint(stem):
        return None
    return stem, next(piece for piece in _PIECES if match[piece])


def _scope(stem: tuple[str, ...]) -> set[str]:
    """Return what sets a group apart from those of other databases, such as TEST in TEST_DB_NAME."""
    return set(stem) - _DATABASE_WORDS


def _group_engine(stem: tuple[str, ...], names: Mapping[Piece, str], values: Mapping[str, str]) -> Engine:
    pieces = {piece: values[name] for piece, name in names.items()}
    if declared := engine_named(pieces.get("engine", "")):
        return declared
    if _OTHER_ENGINE.search("_".join(stem)) or pieces.get("port") in _OTHER_PORTS:
        return "other"
    if "SQLITE" in stem or _SQLITE_FILE.fullmatch(pieces.get("path") or pieces.get("name", "")):
        return "sqlite"
    return "postgresql"
