"""Notice that the application has left the database that the project backs up.

The old database usually still exists, so its backups and restores succeed while they protect nothing. The evidence is
a record of `move`, or a database in the application's dotenv files that was not there at `init`.
"""

from __future__ import annotations

import contextlib
import os
from dataclasses import dataclass
from pathlib import Path

from matriarch.common.database_url import is_sqlite_url
from matriarch.common.database_variables import is_main_setting
from matriarch.common.errors import Refused
from matriarch.common.folder_owner import write_file
from matriarch.common.reasons import Reason
from matriarch.settings.home import PRIVATE_FOLDER
from matriarch.settings.project import DATABASE_NAMES, PROJECT_FILE, DatabaseChoice, Project, make_private_folder
from matriarch.settings.sources.dotenv import read_dotenv
from matriarch.settings.sources.reference import Reference, resolve

MOVED_FILE = PRIVATE_FOLDER / "moved-file"
"""Holds the path of the SQLite file that `move` has copied, relative to the project."""
OTHER_DATABASES = PRIVATE_FOLDER / "other-databases"
"""Lists the addresses in the application's settings that are deliberately not backed up, one on each line."""


@dataclass(frozen=True, slots=True)
class NamedDatabase:
    database: DatabaseChoice
    is_complete: bool  # It has a URL or an engine. Other pieces may only feed a Compose service.


def require_current_database(project: Project, url: str) -> None:
    """Raise Refused (StaleDatabase) if the application has left `url`, which came from the project's settings."""
    database = DatabaseChoice(url)
    if problem := _changed_setting(project, database) or _recorded_move(project, database):
        raise Refused(problem, reason=Reason.STALE_DATABASE)


def has_saved_copy(project: Project) -> bool:
    """Return whether the database comes from a URL of Matriarch's own, which does not follow the application."""
    setting = project.lookup(*DATABASE_NAMES)
    return setting is not None and setting.file == PROJECT_FILE and setting.name != "DATABASE_FROM"


def steps_after_move(project: Project) -> str:
    setting = project.lookup(*DATABASE_NAMES)
    if setting is None or has_saved_copy(project):
        step = (
            f"Point the application at PostgreSQL. Then replace the DATABASE_ line in {PROJECT_FILE} with the "
            "application's new setting, such as DATABASE_FROM=.env:DATABASE_URL or DATABASE_FROM=.env:DB_NAME."
        )
    elif setting.name == "DATABASE_FROM":
        origin = "Django's default database" if setting.text.endswith("manage.py") else setting.text
        step = (
            f"Point {origin} at PostgreSQL, and Matriarch follows. If the application gets another setting instead, "
            f"name it in {PROJECT_FILE}, as in DATABASE_FROM=.env:DB_NAME."
        )
    else:
        step = f"Point {setting.name} in {setting.file or 'the environment'} at PostgreSQL."
    return f"{step} If the move was only a trial, delete {MOVED_FILE}."


def record_move(project: Project, source: DatabaseChoice) -> None:
    """Raises OSError."""
    _write_lines(project, MOVED_FILE, [_relative_path(project, source)])


def record_other_databases(project: Project, chosen: DatabaseChoice) -> None:
    """Remember which databases the user has passed over. Raises OSError."""
    databases = [named.database for named in _named_databases(project)]
    labels = [_label(project, database) for database in databases if database.identity != chosen.identity]
    _write_lines(project, OTHER_DATABASES, labels)


def _recorded_move(project: Project, database: DatabaseChoice) -> str | None:
    if is_sqlite_url(database.url) and _read_lines(project, MOVED_FILE) == [_relative_path(project, database)]:
        return f"{database.address} was moved to PostgreSQL, which is not backed up. {steps_after_move(project)}"
    return None


def _changed_setting(project: Project, database: DatabaseChoice) -> str | None:
    current = project.database(None, quiet=True)
    if current is None or current.file is None:
        return None
    if current.identity != database.identity:
        return f"The settings now name {current.address}, not {database.address}. Restart `matriarch serve`."
    if not has_saved_copy(project) and not current.file.startswith(".env:"):  # `.env.local` can override `.env`.
        return None
    named = _named_databases(project)
    if any(entry.database.identity == database.identity for entry in named):
        return None
    passed_over = _read_lines(project, OTHER_DATABASES)
    if passed_over is None:
        # A clone or a project of 0.5 has no list, and its URL may differ on purpose. Only a change of engine is clear.
        if current.file != PROJECT_FILE or not is_sqlite_url(database.url):
            return None
        named = [entry for entry in named if entry.is_complete and not is_sqlite_url(entry.database.url)]
    for other in (entry.database for entry in named):
        if (label := _label(project, other)) not in (passed_over or ()):
            return (
                f"{other.file} names another database, {other.address}, but Matriarch still uses {database.address}. "
                f"Make DATABASE_FROM={other.file} the only DATABASE_ setting in {PROJECT_FILE}. If the difference is "
                f"intended, add the line {label} to {OTHER_DATABASES}."
            )
    return None


def _named_databases(project: Project) -> list[NamedDatabase]:
    """Return the main database settings of `.env` and `.env.local`, and the one that DATABASE_FROM follows."""
    followed = (project.get("DATABASE_FROM") or "").partition(":")[2]
    databases = {}
    for file in (Path(".env"), Path(".env.local")):
        with contextlib.suppress(OSError, Refused):
            for setting in read_dotenv(project.root / file, with_exported=False):
                if setting.url and (is_main_setting(setting.variable) or setting.variable == followed):
                    reference = Reference(file, setting.variable)
                    database = DatabaseChoice(resolve(project.root, reference), str(reference))
                    _ = database.address  # This raises for an invalid URL.
                    is_complete = "engine" in setting.names or "name" not in setting.names
                    databases[setting.variable] = NamedDatabase(database, is_complete)
    return list(databases.values())


def _label(project: Project, database: DatabaseChoice) -> str:
    return _relative_path(project, database) if is_sqlite_url(database.url) else database.address


def _relative_path(project: Project, database: DatabaseChoice) -> str:
    return os.path.relpath(database.identity.name, project.root)


def _read_lines(project: Project, file: Path) -> list[str] | None:
    try:
        return os.fsdecode((project.root / file).read_bytes()).splitlines()
    except OSError:
        return None


def _write_lines(project: Project, file: Path, lines: list[str]) -> None:
    make_private_folder(project.root / PRIVATE_FOLDER)
    write_file(project.root / file, os.fsencode("".join(f"{line}\n" for line in lines)))
