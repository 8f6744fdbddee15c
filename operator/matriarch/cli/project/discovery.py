"""Gather the databases that a project mentions: in its settings, as Compose services, and as SQLite files.

No server is contacted, and only Django's settings are run.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from matriarch.cli.project.candidates import Candidate, Rank, is_auxiliary
from matriarch.cli.project.files import tracked_by_git
from matriarch.common.console import warn
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.database_variables import DatabaseSetting, find_settings, is_main_setting, names_other_engine
from matriarch.common.errors import Refused
from matriarch.common.prisma_project import find_project
from matriarch.common.project_folders import project_folders
from matriarch.migrations.project_tool import ProjectTool
from matriarch.settings.project import DatabaseChoice, Project
from matriarch.settings.sources.compose import is_compose
from matriarch.settings.sources.django import DjangoFailed
from matriarch.settings.sources.dotenv import is_dotenv, read_dotenv, read_layers, read_text
from matriarch.settings.sources.frameworks import PrismaUrl, prisma_urls
from matriarch.settings.sources.reference import (
    Reference,
    application_folder,
    is_source,
    locate,
    read_urls,
    services_behind,
)
from matriarch.sql.url import parse_url

_SQLITE_HEADER = b"SQLite format 3\0"
_SMALLEST_PAGE = 512  # bytes
_MAX_FILES = 2000  # in one folder
_PLACEHOLDER = r"%\w+\.[\w.]+%"  # as in %kernel.project_dir%


class Discovery:
    """One search of the project in `root`, which is the working directory."""

    def __init__(self, root: Path, tool: ProjectTool | None) -> None:
        self._root = root
        self._tool = tool
        self._own_folders = {root, root / tool.folder} if tool else {root}
        self._files = [folder.path / name for folder in project_folders(root) for name in folder.files[:_MAX_FILES]]
        self._sqlite_files = [file for file in self._files if _is_sqlite_database(root / file)]
        self.candidates: list[Candidate] = []
        self.doubts: list[str] = []  # why settings of the application could not be used

    def search(self) -> None:
        with self._reading(Path(".env")):
            self._add_conventional()
        is_settled = bool(self.candidates)
        for file in sorted(filter(is_source, self._files), key=_reading_order):
            self._add_source(file)
        if all(candidate.rank > Rank.CONFIGURED for candidate in self.candidates):
            for file in self._files_above():
                self._add_source(file)
        if not is_settled and self._tool is not None and self._tool.name == "Django":
            with self._reading(self._tool.folder / "manage.py"):
                self._add_django(self._tool)
        self._add_exported()
        self._add_sqlite_files()
        self.candidates = [self._with_reference(candidate) for candidate in self.candidates]

    def _with_reference(self, candidate: Candidate) -> Candidate:
        """Django's answer or an exported URL often comes from a dotenv file, which every command can read."""
        if candidate.rank is Rank.CONVENTIONAL and candidate.file.name in ("", "manage.py"):
            for alternative in self.candidates:
                if is_dotenv(alternative.file.name) and _is_same_login(alternative, candidate):
                    return replace(alternative, rank=candidate.rank)
        return candidate

    def _add_sqlite_files(self) -> None:
        committed = tracked_by_git(self._sqlite_files)
        for file in self._sqlite_files:
            rank = Rank.COMMITTED if file in committed else Rank.POSSIBLE
            if is_auxiliary(str(file)):
                rank = Rank.AUXILIARY
            self._add(Candidate(f"file:{self._root / file}", "a search for SQLite files", rank, is_guess=True))

    def _add(self, candidate: Candidate) -> None:
        try:
            _ = candidate.identity
        except Refused as error:
            raise Refused(f"{candidate.origin}: {error}", reason=error.reason) from None
        self.candidates.append(candidate)

    def _is_own(self, file: Path) -> bool:
        return application_folder(self._root, file) in self._own_folders and not is_compose(file.name)

    @contextlib.contextmanager
    def _reading(self, file: Path) -> Iterator[None]:
        """One unusable setting must not end the search."""
        try:
            yield
        except (OSError, Refused) as error:
            problem = f"Cannot read {file}: {error.strerror}." if isinstance(error, OSError) else str(error)
            if not self._is_own(file) or is_auxiliary(str(file)) or isinstance(error, DjangoFailed):
                warn(problem)
            elif problem not in self.doubts:
                self.doubts.append(problem)

    def _add_conventional(self) -> None:
        """Add the first of Prisma's settings and DATABASE_URL that has a value."""
        project = Project(self._root)
        local = Project(self._root, env_files=(".env.local",))
        for file, setting in (*self._prisma_settings(), (Path(), PrismaUrl("DATABASE_URL", None))):
            if setting.literal:
                self._add_setting(Reference(file), setting.literal, Rank.CONVENTIONAL)
                return
            if setting.variable and (variable := project.lookup(setting.variable) or local.lookup(setting.variable)):
                url = variable.value.strip()
                if variable.file:
                    reference = Reference(Path(variable.file), variable.name)
                    url = read_urls(self._root, reference.file).get(variable.name, url)
                    self._add_setting(reference, url, Rank.CONVENTIONAL)
                else:
                    self._add(Candidate(url, "the environment"))
                return

    def _prisma_settings(self) -> Iterator[tuple[Path, PrismaUrl]]:
        if os.environ.get("DATABASE_URL"):  # Every later command would prefer it too.
            return
        prisma = find_project(self._root)
        paths = [*self._root.glob("prisma.config.*"), *(prisma.schema_folder.glob("*.prisma") if prisma else ())]
        texts = {path: read_text(path) for path in paths}
        for setting in prisma_urls("\n".join(texts.values())):
            path = next(path for path in paths if setting in prisma_urls(texts[path]))
            yield Path(os.path.relpath(path, self._root)), setting

    def _add_source(self, file: Path) -> None:
        with self._reading(file):
            for key, url in read_urls(self._root, file).items():
                reference = Reference(file, key)
                with self._reading(file):
                    self._add_setting(reference, url, self._rank(reference, url))
            if is_dotenv(file.name) and self._is_own(file):
                _require_usable(self._root / file)

    def _rank(self, reference: Reference, url: str) -> Rank:
        file = reference.file
        if is_auxiliary(str(reference)) or self._is_partial(reference):
            return Rank.AUXILIARY
        if self._lacks_name(reference):
            # Any other description of that server knows better which database the application uses.
            server = DatabaseChoice(locate(self._root, file, url)).identity.server
            is_described = any(candidate.identity.server == server for candidate in self.candidates)
            return Rank.AUXILIARY if is_described else Rank.POSSIBLE
        if file == Path("alembic.ini"):
            return Rank.CONVENTIONAL
        if file.name == "database.yml" and reference.key != os.environ.get("RAILS_ENV", "development"):
            if not is_sqlite_url(url):
                return Rank.POSSIBLE
            return Rank.CONFIGURED if sqlite_path(locate(self._root, file, url)).exists() else Rank.AUXILIARY
        if is_compose(file.name) and services_behind(self._root, file, url):  # It publishes no port.
            return Rank.AUXILIARY
        return Rank.CONFIGURED if self._is_own(file) else Rank.POSSIBLE

    def _dotenv_setting(self, reference: Reference) -> DatabaseSetting | None:
        if not is_dotenv(reference.file.name):
            return None
        settings = read_dotenv(self._root / reference.file, with_exported=False)
        return next((each for each in settings if each.variable == reference.key), None)

    def _lacks_name(self, reference: Reference) -> bool:
        setting = self._dotenv_setting(reference)
        return setting is not None and "host" in setting.names and "name" not in setting.names

    def _is_partial(self, reference: Reference) -> bool:
        """Pieces without a host often only feed a URL or a Compose service, which then has the whole address."""
        setting = self._dotenv_setting(reference)
        if setting is None or "name" not in setting.names or "host" in setting.names or setting.url is None:
            return False
        name = DatabaseChoice(setting.url).identity.name
        return any(candidate.identity.name == name and candidate.rank < Rank.AUXILIARY for candidate in self.candidates)

    def _add_setting(self, reference: Reference, url: str, rank: Rank) -> None:
        candidate = Candidate(
            locate(self._root, reference.file, url),
            str(reference),
            rank,
            reference,
            is_guess=is_compose(reference.file.name) or self._lacks_name(reference),
        )
        if is_sqlite_url(url) and not (path := sqlite_path(candidate.url)).exists():
            # The application may start a relative path elsewhere, as Flask does in `instance`.
            matches = self._files_like(os.path.relpath(path, application_folder(self._root, reference.file)))
            if len(matches) == 1 and not is_auxiliary(str(matches[0])):
                origin = f"a search for the file in {reference}"
                candidate = Candidate(
                    f"file:{self._root / matches[0]}", origin, max(rank, Rank.CONFIGURED), is_guess=True
                )
            elif rank is Rank.CONFIGURED:
                candidate = replace(candidate, rank=Rank.POSSIBLE)
        self._add(candidate)

    def _files_like(self, path: str) -> list[Path]:
        """Return the SQLite files whose path ends like this one, in which a framework may replace placeholders."""
        ending = re.sub(f"^(.*/)?{_PLACEHOLDER}/", "", path)  # That one stands for the project's folder.
        parts = re.split(_PLACEHOLDER, ending)
        pattern = re.compile("(.*/)?" + "[^/]*".join(map(re.escape, parts)))
        matches = [file for file in self._sqlite_files if pattern.fullmatch(str(file))]
        # Symfony's data_%kernel.environment%.db also matches the file of its tests.
        return [file for file in matches if len(parts) == 1 or not is_auxiliary(str(file))]

    def _add_django(self, tool: ProjectTool) -> None:
        file = tool.folder / "manage.py"
        url = locate(self._root, file, read_urls(self._root, file)[""])
        # Cron has neither an activated virtual environment nor this shell's variables.
        is_repeatable = "/" in tool.command[0] and not os.environ.get("DJANGO_SETTINGS_MODULE")
        is_followed = is_repeatable and not find_settings(os.environ)
        self._add(Candidate(url, "Django's settings", reference=Reference(file) if is_followed else None))

    def _add_exported(self) -> None:
        for setting in find_settings(os.environ):
            if setting.url and not is_auxiliary(setting.variable):
                overrides = any(
                    candidate.reference and candidate.reference.key == setting.variable for candidate in self.candidates
                )
                rank = Rank.CONFIGURED if overrides else Rank.POSSIBLE
                if "path" in setting.names and not is_main_setting(setting.variable):  # such as a shell's history
                    rank = Rank.AUXILIARY
                with contextlib.suppress(Refused):
                    self._add(Candidate(setting.url, f"the exported {setting.variable}", rank))

    def _files_above(self) -> list[Path]:
        """Return the settings that an application shares with the rest of its repository."""
        folders = [self._root, *self._root.parents]
        without_git = 1 if self._tool else 0
        levels = next((n for n, folder in enumerate(folders) if os.path.lexists(folder / ".git")), without_git)
        files: list[Path] = []
        for folder in folders[1 : levels + 1]:
            if folder == Path.home() or folder.stat().st_mode & stat.S_IWOTH:
                break
            paths = (path for path in folder.glob("*") if is_dotenv(path.name) or is_compose(path.name))
            files += (Path(os.path.relpath(path, self._root)) for path in paths)
        return sorted(files, key=_reading_order)


def _reading_order(file: Path) -> tuple[bool, int, bool, Path]:
    """If files name the same database, the first is used: a framework's file, then `.env.local`, then `.env`."""
    return is_dotenv(file.name), len(file.parts), file.name != ".env.local", file


def _require_usable(path: Path) -> None:
    """Raise Refused if the file's main database setting is unreadable, or is for another engine."""
    variables = read_layers(path.with_name(".env"), path)
    for name in filter(is_main_setting, variables):
        if names_other_engine(name, variables[name].value):
            message = f"{variables[name].where}: {name} is for another database than PostgreSQL or SQLite."
            raise Refused(message, reason="Usage")


def _is_same_login(first: Candidate, second: Candidate) -> bool:
    if first.identity != second.identity:
        return False
    return is_sqlite_url(first.url) or parse_url(first.url) == parse_url(second.url)


def _is_sqlite_database(path: Path) -> bool:
    if ".before-restore-" in path.name or path.name.startswith("."):
        return False
    try:
        if not path.is_file() or path.stat().st_size % _SMALLEST_PAGE:
            return False
        with path.open("rb") as file:
            return file.read(len(_SQLITE_HEADER)) == _SQLITE_HEADER
    except OSError:
        return False
