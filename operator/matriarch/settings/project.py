"""Find a command's settings: the environment, then the project's `matriarch.env`, then the application's `.env`.

Flags come before all three. `.env` was written for the application, so in a folder without `matriarch.env` it only
supplies what a command could not run without. The dotenv file that DATABASE_FROM names overrides `.env`. Nothing is
copied into the process's environment.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Literal

from matriarch.common.console import note, printable, warn
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import Refused
from matriarch.common.folder_owner import make_folder, write_file
from matriarch.settings.env_file import Variable, read_variables
from matriarch.settings.home import HOME_SETTING, PRIVATE_FOLDER, STORE, URL, Home, find_home
from matriarch.settings.sources.dotenv import MAX_FILE_BYTES, is_dotenv, read_values
from matriarch.settings.store_syntax import BUCKET_VARIABLES
from matriarch.settings.variables import bad_value, quoted

PROJECT_FILE = "matriarch.env"
ACKNOWLEDGED = "MATRIARCH_ACKNOWLEDGED"
DATABASE_NAMES = ("DATABASE_URL", "DATABASE_FROM", "DATABASE_URL_FILE")
PROJECT_NAMES = frozenset({*DATABASE_NAMES, HOME_SETTING, ACKNOWLEDGED, "MATRIARCH_MIGRATIONS", "MATRIARCH_TOOL"})
NO_DATABASE = "No database is given. Run `matriarch init` in your project, add --url, or export DATABASE_URL."


@dataclass(frozen=True, slots=True)
class DatabaseIdentity:
    """Equal for the usual spellings of one database's URL."""

    server: str  # empty for SQLite
    name: str


@dataclass(frozen=True, slots=True)
class DatabaseChoice:
    url: str = field(repr=False)
    file: str | None = None
    """The file that named the database. A command must then confirm before it replaces or erases data."""

    @property
    def address(self) -> str:
        """Identifies the database in messages, without user and password."""
        if is_sqlite_url(self.url):
            return str(sqlite_path(self.url))
        from matriarch.sql.server import Server

        server = Server.from_url(self.url)
        return f"{server.address}/{server.database or ''}"

    @property
    def identity(self) -> DatabaseIdentity:
        if is_sqlite_url(self.url):
            return DatabaseIdentity("", os.path.realpath(sqlite_path(self.url)))
        from matriarch.sql.url import parse_url

        settings = parse_url(self.url).settings
        host = settings.get("host", "")
        if host in ("", "127.0.0.1", "::1"):
            host = "localhost"
        return DatabaseIdentity(f"{host}:{settings.get('port', '5432')}", settings.get("dbname", ""))

    @property
    def names(self) -> list[str]:
        """The PostgreSQL database in the URL. For an application, `/postgres` does not mean the whole server."""
        from matriarch.sql.url import parse_url

        name = None if is_sqlite_url(self.url) else parse_url(self.url).settings.get("dbname")
        return [name] if name else []


def _first_set(layers: Iterable[dict[str, Variable]], names: tuple[str, ...]) -> Variable | None:
    settings = (layer[name] for layer in layers for name in names if name in layer)
    return next((setting for setting in settings if setting.problem or setting.text.strip()), None)


@dataclass(frozen=True)
class Project:
    root: Path
    is_initialized: bool = False
    env_files: tuple[str, ...] = ("prisma/.env", ".env")  # The last one wins.
    chosen_home: Home | None = None  # by `init`, before the settings record it

    @staticmethod
    def find() -> Project:
        """Return the nearest folder of this repository that has the project's file, or else the working directory."""
        with contextlib.suppress(OSError):  # After `sudo -u`, the working directory is often unreadable.
            cwd = Path.cwd()
            for folder in (cwd, *cwd.parents):
                if folder != cwd and folder.stat().st_mode & stat.S_IWOTH:  # Any user could put a file there.
                    break
                if (folder / PROJECT_FILE).is_file():
                    return Project(folder, is_initialized=True)
                if (folder / ".git").exists():
                    break
            return Project(cwd)
        return Project(Path(), env_files=())

    def beside_flags(self) -> Project:
        """Return the settings for a command line that is complete without `.env`."""
        return self if self.is_initialized else replace(self, env_files=())

    def with_file(self, name: str) -> Project:
        """Also read the file that has the application's database, if it is a dotenv file."""
        if name in self.env_files or not is_dotenv(Path(name).name):
            return self
        return replace(self, env_files=(*self.env_files, name))

    @cached_property
    def _from_files(self) -> list[dict[str, Variable]]:
        layers = self._read_files(self.env_files)
        if self.is_initialized and layers and (source := layers[0].get("DATABASE_FROM")):
            file, _, _ = source.text.partition(":")
            return self._read_files(self.with_file(file).env_files)
        return layers

    def _read_files(self, env_files: Iterable[str]) -> list[dict[str, Variable]]:
        """Return the variables of each file, starting with the file that takes precedence."""
        files = list(env_files)
        if self.is_initialized:
            files.append(PROJECT_FILE)
        contents = []
        for name in files:
            try:
                if (self.root / name).is_file():  # `.env` is also a common name for a virtual environment.
                    contents.append((name, read_file(self.root / name)))
            except (OSError, Refused) as error:
                problem = f"Cannot read {name}: {error.strerror}." if isinstance(error, OSError) else str(error)
                if self.is_initialized:
                    raise bad_value(problem) from None
                warn(problem)
        variables = list(read_variables(contents, os.environ, environment_wins=True))
        return [
            {variable.name: variable for variable in variables if variable.file == name}
            for name, _ in reversed(contents)
        ]

    def _layers(self) -> Iterator[dict[str, Variable]]:
        yield {name: Variable(name, value) for name, value in os.environ.items()}
        yield from self._from_files

    def lookup(self, *names: str) -> Variable | None:
        """Return the one of these variables that takes precedence. An empty one counts as unset."""
        return _first_set(self._layers(), names)

    def get(self, *names: str) -> str | None:
        return setting.value.strip() if (setting := self.lookup(*names)) else None

    def values(self, names: Iterable[str]) -> dict[str, str]:
        return {name: value for name in names if (value := self.get(name))}

    def names(self, prefixes: str | tuple[str, ...]) -> list[str]:
        names = {name for layer in self._layers() for name in layer if name.startswith(prefixes)}
        return sorted(filter(self.lookup, names))

    @property
    def saved_names(self) -> list[str]:
        return list(self._from_files[0]) if self.is_initialized else []

    def path(self, variable: Variable, text: str | None = None) -> Path:
        """Resolve a variable's path, or `text` from it. In a file, a relative path starts at the project's root."""
        path = Path(os.path.expanduser(text or variable.value.strip()))  # noqa: PTH111 - Path's raises for ~unknown
        return self.root / path if variable.file else path.absolute()

    def database(self, flag: str | None, *, quiet: bool = False) -> DatabaseChoice | None:
        """Return the database of --url or of the settings, and report one that comes from a file."""
        if url := flag or os.environ.get("DATABASE_URL"):
            return DatabaseChoice(url)
        return self._database_of(self.lookup(*DATABASE_NAMES), quiet=quiet)

    def saved_database(self) -> DatabaseChoice | None:
        """Return the database that the project's files name, even if an exported variable overrules them."""
        return self._database_of(_first_set(self._from_files, DATABASE_NAMES), quiet=True)

    def _database_of(self, setting: Variable | None, *, quiet: bool) -> DatabaseChoice | None:
        if setting is None:
            return None
        if setting.name == "DATABASE_FROM":
            return self._follow(setting.value.strip(), quiet=quiet)
        url = setting.value.strip()
        file = setting.file
        if setting.name == "DATABASE_URL_FILE":
            file = setting.value.strip()
            try:
                url = read_file(self._url_file(setting)).decode(errors="replace").strip()
            except OSError as error:  # as in a fresh clone
                if not quiet:
                    warn(f"Cannot read DATABASE_URL_FILE, {quoted(file)}: {error.strerror}. Set DATABASE_URL.")
                return None
        try:
            if is_sqlite_url(url):
                with contextlib.chdir(self.root):
                    url = f"file:{sqlite_path(url)}"
            choice = DatabaseChoice(url, file)
            _ = choice.address  # Raises Refused if the URL is invalid.
        except Refused as error:
            raise Refused(f"DATABASE_URL in {file}: {error}", reason=error.reason) from None
        if not quiet:
            self._announce(choice, "DATABASE_URL", Path(".env.local"))
        return choice

    def _url_file(self, setting: Variable) -> Path:
        """After `git clean`, the home has a copy. Another checkout must not take that for its own database."""
        path = self.path(setting)
        is_deleted = path == self.root / PRIVATE_FOLDER / URL and not os.path.lexists(path)
        has_copy = is_deleted and self.home.owner == self.root and os.path.lexists(self.home.path / URL)
        return self.home.path / URL if has_copy else path

    def _follow(self, text: str, *, quiet: bool) -> DatabaseChoice | None:
        from matriarch.settings.sources.reference import Reference, resolve

        reference = Reference.parse(text)
        try:
            choice = DatabaseChoice(resolve(self.root, reference), str(reference))
        except Refused as error:  # as in a fresh clone
            if not quiet:
                warn(f"DATABASE_FROM is {reference}. {error} Correct that, or export DATABASE_URL.")
            return None
        if quiet:
            return choice
        if reference.file.name == ".env":
            self._announce(choice, reference.key, reference.file.with_name(".env.local"))
        elif is_dotenv(reference.file.name):
            self._announce(choice, reference.key, Path(f"{reference.file}.local"))
        else:
            self._announce(choice, "DATABASE_URL", Path(".env"))
        return choice

    def _announce(self, choice: DatabaseChoice, variable: str, overriding_file: Path) -> None:
        """Name the database, and warn if a file that applications prefer names another one."""
        note(printable(f"using the database {choice.address} from {choice.file}"))
        if not os.path.lexists(self.root / overriding_file):
            return
        from matriarch.settings.sources.reference import Reference, resolve

        reference = Reference(overriding_file, variable)
        with contextlib.suppress(Refused):
            other = DatabaseChoice(resolve(self.root, reference))
            if other.identity != choice.identity:
                warn(
                    f"{overriding_file} names another database, {other.address}. If the application uses that one, "
                    f"make DATABASE_FROM={reference} the only DATABASE_ setting in {PROJECT_FILE}."
                )

    def application_variables(self, folder: Path) -> dict[Path, dict[str, str]]:
        """Return the variables of each dotenv file in the root and in `folder`, on top of the `.env` beside it."""
        variables = {}
        for directory in dict.fromkeys((self.root, self.root / "prisma", folder.absolute())):
            for path in sorted(directory.glob("*")):
                if is_dotenv(path.name):
                    with contextlib.suppress(OSError):
                        variables[path] = read_values(directory / ".env", path)
        return variables

    def require_database(self, flag: str | None, *, quiet: bool = False) -> DatabaseChoice:
        if (choice := self.database(flag, quiet=quiet)) is None:
            raise Refused(NO_DATABASE, reason="Usage")
        return choice

    @property
    def has_store(self) -> bool:
        """Whether the settings ask for backups. An exported key alone does not: it also serves any --store."""
        if self.is_initialized:
            return True
        places = ("BACKUP_STORE", "BACKUP_LOCAL", *BUCKET_VARIABLES)
        key = self.lookup("BACKUP_ENCRYPTION_KEY")
        schedule = self.lookup("BACKUP_SCHEDULE")
        return bool(self.lookup(*places) or (key and key.file) or (schedule and schedule.text.lower() != "off"))

    @property
    def may_have_backups(self) -> bool:
        """Like `has_store`, but False if the only store is the project's own directory, and this clone lacks it."""
        elsewhere = self.lookup("BACKUP_STORE", *BUCKET_VARIABLES)
        return elsewhere is not None or (self.has_store and os.path.lexists(self.local_stores[0]))

    @cached_property
    def home(self) -> Home:
        return self.chosen_home or find_home(self.root, self.get(HOME_SETTING))

    @property
    def local_stores(self) -> list[Path]:
        """The default store. One that 0.7 made in the work tree stays in use, also beside its copy in the home."""
        places = dict.fromkeys((self.home.path / STORE, self.root / PRIVATE_FOLDER / STORE))
        return [path for path in places if os.path.lexists(path)] or [self.home.path / STORE]

    def is_private_store(self, address: str) -> bool:
        """Return whether this is in a default store, to which no other checkout writes."""
        if Path(address).is_relative_to(self.home.path / STORE):
            return self.home.is_private
        return f"/{PRIVATE_FOLDER}/{STORE}" in address

    @property
    def migrations(self) -> Path | None:
        setting = self.beside_flags().lookup("MATRIARCH_MIGRATIONS")
        return Path(os.path.relpath(self.path(setting))) if setting else None

    @property
    def tool(self) -> Literal["prisma", "sql"] | None:
        if (tool := self.beside_flags().get("MATRIARCH_TOOL")) is None:
            return None
        if tool.lower() not in ("prisma", "sql"):
            raise bad_value(f"MATRIARCH_TOOL must be prisma or sql, not {quoted(tool)}.")
        return "sql" if tool.lower() == "sql" else "prisma"


def read_file(path: Path) -> bytes:
    """Read a settings file. Raises OSError and Refused."""
    with path.open("rb") as file:
        content = file.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise Refused(f"{path} is larger than 1 MiB, so it is not a settings file. Check the path.", reason="Usage")
    return content


def make_private_folder(folder: Path) -> None:
    """Create the folder with an ignore file of its own, which also holds in a repository that is created later."""
    make_folder(folder, 0o700, parents=False)
    if not (ignore := folder / ".gitignore").exists():
        write_file(ignore, b"*\n")
