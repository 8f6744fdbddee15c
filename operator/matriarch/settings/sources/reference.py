"""Follow DATABASE_FROM, which names the application's own setting, as in `.env.local:POSTGRES_URL`.

Every command reads that setting again, so that Matriarch follows the application to another database or password.
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.database_variables import find_settings, standard_url
from matriarch.common.errors import Refused
from matriarch.common.prisma_project import package_folder
from matriarch.migrations.project_tool import project_python
from matriarch.settings.sources import frameworks
from matriarch.settings.sources.compose import PostgresService, compose_files, is_compose, read_services
from matriarch.settings.sources.django import ask_django
from matriarch.settings.sources.dotenv import is_dotenv, read_content, read_dotenv, read_text, read_values
from matriarch.settings.variables import bad_value, quoted

_PLAIN_HOST = re.compile(r"(?P<login>[^/]*//(?:.*@)?)(?P<host>[\w-]+)(?::\d+)?(?P<rest>[/?][^@]*)?")
_TOP_LEVEL_YAML_KEY = re.compile(r"(?m)^\W?(\w+)\W?:")


@dataclass(frozen=True, slots=True)
class Reference:
    file: Path  # relative to the project's root
    key: str = ""  # a variable, a Compose service, a Rails environment or an Ecto repository

    @staticmethod
    def parse(text: str) -> Reference:
        file, _, key = text.partition(":")
        if not Path(file).name or not re.fullmatch(r"[\w.-]*", key):
            raise bad_value(f"DATABASE_FROM and --from take FILE:NAME, as in .env:POSTGRES_URL, not {quoted(text)}.")
        return Reference(Path(file), key)

    def __str__(self) -> str:
        return f"{self.file}:{self.key}" if self.key else str(self.file)


def resolve(root: Path, reference: Reference) -> str:
    """Return the URL that the setting has now. Raises Refused."""
    try:
        urls = read_urls(root, reference.file, with_exported=True)
    except OSError as error:
        raise bad_value(f"Cannot read {error.filename}: {error.strerror}.") from None
    url = urls.get(reference.key)
    if not reference.key and len(urls) == 1:
        (url,) = urls.values()
    # A server or a CI job often exports what a developer keeps in a file.
    url = url or next((setting.url for setting in find_settings(os.environ) if setting.variable == reference.key), None)
    if url is None:
        if not (root / reference.file).exists():
            raise bad_value(f"{reference.file} does not exist.")
        others = f" The file has {', '.join(urls)}." if any(urls) else ""
        raise bad_value(f"{reference} names no database, or one of its lines cannot be read.{others}")
    return locate(root, reference.file, url)


def is_source(file: Path) -> bool:
    """Return whether `read_urls` can read this file without running it."""
    is_framework = file.match("config/database.yml") or file.match("config/dev.exs") or file.name == "alembic.ini"
    return is_framework or _is_prisma(file) or is_dotenv(file.name) or is_compose(file.name)


def read_urls(root: Path, file: Path, *, with_exported: bool = False) -> dict[str, str]:
    """Return each key of the file with its URL, as the application has it. Raises OSError and Refused."""
    path = root / file
    folder = application_folder(root, file)
    text = read_text(path)
    if file.name == "manage.py":
        return {"": ask_django(path.parent, project_python(root, path.parent))}
    if file.name == "database.yml":
        return _rails_urls(text, path, folder)
    if file.suffix in (".yml", ".yaml"):
        return {service.name: service.url for service in read_services(path)}
    if file.suffix == ".exs":
        driver = re.search(rb"postgrex|ecto_sqlite3|myxql", read_content(folder / "mix.exs"))
        adapter = driver[0].decode() if driver else "postgrex"
        return frameworks.ecto_urls(text, adapter, read_values(folder / ".env") | dict(os.environ))
    if file.suffix == ".ini":
        url = frameworks.alembic_url(text, path.parent)
    elif _is_prisma(file):
        url = next((standard_url(setting.literal) for setting in frameworks.prisma_urls(text) if setting.literal), None)
    else:
        return {
            setting.variable: setting.url for setting in read_dotenv(path, with_exported=with_exported) if setting.url
        }
    return {"": url} if url else {}


def _rails_urls(text: str, path: Path, folder: Path) -> dict[str, str]:
    urls = {}
    for environment in _TOP_LEVEL_YAML_KEY.findall(text):
        files = (".env", f".env.{environment}", ".env.local", f".env.{environment}.local")
        variables = read_values(*(folder / name for name in files)) | dict(os.environ)
        if url := frameworks.rails_urls(text, path, variables).get(environment):
            urls[environment] = standard_url(variables.get("DATABASE_URL", "")) or url  # Rails prefers it too.
    return urls


def _is_prisma(file: Path) -> bool:
    return file.suffix == ".prisma" or file.name.startswith("prisma.config.")


def application_folder(root: Path, file: Path) -> Path:
    """Return the folder in which the application that reads this file runs."""
    folder = Path(os.path.normpath(root / file)).parent
    if file.parent.name in ("config", "prisma") and not (folder / "package.json").exists():
        return folder.parent
    return (package_folder(folder) or root) if file.suffix == ".prisma" else folder


def locate(root: Path, file: Path, url: str) -> str:
    """Make a file's URL usable here: a path becomes absolute, and a Compose service becomes its published port."""
    if is_sqlite_url(url):
        folder = application_folder(root, file)
        with contextlib.chdir(folder if folder.is_dir() else root):
            return f"file:{os.path.normpath(sqlite_path(url))}"
    parts = _PLAIN_HOST.fullmatch(url)
    addresses = {service.address for service in services_behind(root, file, url) if service.address}
    if parts and len(addresses) == 1:
        return parts["login"] + addresses.pop() + (parts["rest"] or "")
    return url


def services_behind(root: Path, file: Path, url: str) -> list[PostgresService]:
    """Return the Compose services that the URL's host stands for. Inside Compose's network, the name itself works."""
    parts = _PLAIN_HOST.fullmatch(url)
    if parts is None or parts["host"] == "localhost":
        return []
    services = [service for service in _services_near(root, file) if parts["host"] in service.host_names]
    return services if services and not is_known_host(parts["host"]) else []


def _services_near(root: Path, file: Path) -> Iterator[PostgresService]:
    for folder in file.parents:
        for path in compose_files(root / folder):
            with contextlib.suppress(OSError, Refused):
                yield from read_services(path)


def is_known_host(name: str) -> bool:
    try:
        return bool(socket.getaddrinfo(name, None))
    except (OSError, UnicodeError):
        return False
