"""Read from the name of a migration file its version, and whether it is a down file or code. Pure."""

from __future__ import annotations

import re
from pathlib import Path

DIESEL_DATE = r"\d{4}-\d\d-\d\d-\d{6}(?:-\d+)?"
_NUMBER = re.compile(rf"[VvB](?P<flyway>\d+(?:[._]\d+)*)__|(?P<diesel>{DIESEL_DATE})|[Vv]?(?P<plain>\d+(?:\.\d+)*)")
_PUNCTUATION = " _-,;:!?.'()[]{}@&#%+=~$"
_DOWN_WORD = "(down|downs|downgrade|undo|rollback|revert)"
_DOWN_NAME = re.compile(rf"(^|[._-]){_DOWN_WORD}$|\.{_DOWN_WORD}\.", re.IGNORECASE)
_SET_ASIDE = re.compile(
    r"(?i)(?<![a-z])(seed|fixture|sample|example|demo|dev|test|archiv|old|legacy|backup|squash|draft|wip|manual|script"
    r"|quer|doc|template|rollback|downs?\b)"
)
_CODE = re.compile(r"\.(go|[cm]?[jt]s|py|rb|rs|php|exs|cs|java|class|kt|scala|groovy|sh|bash|ps1|bat|cmd|pg?sql|ddl)$")
_CODE_COMPANION = re.compile(r"_test\.go$|\.(d|test|spec)\.[cm]?[jt]s$|\$.*\.class$")


def file_number(name: str) -> tuple[int, ...]:
    """Return the number that a name such as `007_users` or `V1.2__users` begins with, or () if there is none."""
    match = _NUMBER.match(name)
    if match is None:
        return ()
    version = match["flyway"] or match["diesel"] or match["plain"]
    return tuple(int(part) for part in re.split(r"[._-]", version))


def diesel_version(name: str) -> str:
    return name.removesuffix(".up").partition("_")[0].replace("-", "")


def javascript_order(name: str) -> tuple[list[int], str]:
    """Return the sort key of `localeCompare` for ASCII names: punctuation, digits, then letters in either case."""
    weights = [_PUNCTUATION.index(char) if char in _PUNCTUATION else ord(char) for char in name.lower()]
    return weights, name.swapcase()


def is_sql(path: Path) -> bool:
    return path.suffix.lower() == ".sql"


def is_down(path: Path) -> bool:
    """Return whether the name alone marks a down file. `003_scale_down.sql` is an ordinary migration."""
    return path.stem.lower().rpartition(".")[2] == "down"


def suggests_down(name: str) -> bool:
    """Return whether a folder, or a file that shares its number with another, is named as the down half."""
    return bool(_DOWN_NAME.search(name))


def is_set_aside(path: Path) -> bool:
    """Return whether the file is in a subfolder whose name says that it holds no pending migrations."""
    return any(_SET_ASIDE.search(folder) and not file_number(folder) for folder in path.parts[:-1])


def is_code(path: Path) -> bool:
    """Return whether the file is a script that some tool can run as a migration, but not a `.sql` file."""
    return bool(_CODE.search(path.name)) and not _CODE_COMPANION.search(path.name) and not is_down(path)
