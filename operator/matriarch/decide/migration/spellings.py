"""Recognise a database in any variable that a migration may read. Pure.

`common/database_variables.py` looks for the application's own database, and so accepts only clear names. Here, a
setting that is missed stays in a rehearsal's reach, whereas one that is mistaken for a database costs little.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from matriarch.common.database_variables import (
    DatabaseSetting,
    Piece,
    engine_named,
    find_settings,
    postgresql_url,
    standard_url,
)
from matriarch.postgres.conninfo import conninfo_value, parse_conninfo

# The first of each is libpq's keyword.
_KEYWORDS: Mapping[Piece, tuple[str, ...]] = {
    "host": ("host", "hostaddr", "hostname", "server"),
    "port": ("port",),
    "name": ("dbname", "database", "db", "name"),
    "user": ("user", "username", "user id"),
    "password": ("password", "pass", "pwd"),
    "sslmode": ("sslmode",),
}
_DRIVER_PREFIX = re.compile(r"pgsql:(?!//)|dbi:Pg:|", re.IGNORECASE)  # PHP's and Perl's
_OTHER_SCHEME = re.compile(r"^(pg|pgx\d?|timescale(db)?)://")


def as_url(value: str) -> str:
    """Read any text as a URL, a connection string or a path, whatever its variable is called."""
    if url := standard_url(_OTHER_SCHEME.sub("postgresql://", value)):
        return url
    if pieces := keyword_pieces(value):
        return postgresql_url(pieces)
    service = parse_conninfo(value).get("service")
    return postgresql_url({}, {"service": service}) if service else f"file:{value}"


def keyword_pieces(text: str) -> dict[Piece, str]:
    """Read libpq's `host=db dbname=shop` or Npgsql's `Host=db;Database=shop`. The result is empty for other text."""
    text = _DRIVER_PREFIX.sub("", text, count=1)
    if _has_semicolons(text):
        parts = (part.partition("=") for part in text.split(";"))
        pairs = {key.strip().lower(): value.strip() for key, _, value in parts}
    else:
        pairs = parse_conninfo(text)
    pieces = {piece: pairs[key] for piece, keys in _KEYWORDS.items() for key in reversed(keys) if key in pairs}
    return pieces if "dbname" in pairs or ("host" in pieces and len(pieces) > 1) else {}


def format_keywords(pieces: Mapping[Piece, str], like: str) -> str:
    """Write a connection string in the dialect of `like`."""
    pairs = {_KEYWORDS[piece][0]: value for piece, value in pieces.items() if value}
    if prefix := like.removesuffix(_DRIVER_PREFIX.sub("", like, count=1)):
        return prefix + ";".join(f"{key}={value}" for key, value in pairs.items())
    if _has_semicolons(like):
        npgsql = {"dbname": "database", "user": "username"}
        return ";".join(f"{npgsql.get(key, key)}={value}" for key, value in pairs.items())
    return " ".join(f"{key}={conninfo_value(value)}" for key, value in pairs.items())


def _has_semicolons(text: str) -> bool:
    return re.match(r"[\w ]+=[^=]*;", text) is not None


def find_all_settings(variables: Mapping[str, str]) -> list[DatabaseSetting]:
    """Like `find_settings`, but also with connection strings, and with groups such as LEGACY_HOST and LEGACY_DB."""
    settings = find_settings(variables)
    taken = {name for setting in settings for name in setting.names.values()}
    rest = {name: value.strip() for name, value in variables.items() if name not in taken and value.strip()}
    for name, value in rest.items():
        if (url := as_url(value)).startswith("postgresql:"):
            settings.append(DatabaseSetting({"url": name}, url))
    return [*settings, *_groups_without_database_word(rest)]


def _groups_without_database_word(variables: Mapping[str, str]) -> Iterator[DatabaseSetting]:
    groups: dict[str, dict[Piece, str]] = {}
    for name in variables:
        stem, _, suffix = name.rpartition("_")
        for piece, keys in _KEYWORDS.items():
            if stem and suffix.lower() in keys:
                groups.setdefault(stem, {}).setdefault(piece, name)
    for stem, names in groups.items():
        pieces = {piece: variables[name] for piece, name in names.items()}
        # Redis numbers its databases.
        if "host" not in names or "name" not in names or pieces["name"].isdigit() or engine_named(stem) == "other":
            continue
        if stem.upper() != "APP" or "user" in names:  # APP_HOST and APP_NAME usually describe a web server.
            yield DatabaseSetting(names, postgresql_url(pieces))
