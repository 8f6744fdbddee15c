"""Print the Compose service that backs up a database which this machine cannot reach.

A PostgreSQL service without a published port, and a SQLite file in a named volume, are open only to other containers.
The text never has a password: it refers to variables of `.env`.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

import yaml

from matriarch import __version__
from matriarch.cli.terminal import show, usage
from matriarch.common.console import note, printable
from matriarch.common.database_url import is_sqlite_url, unwrap_url
from matriarch.common.database_variables import Piece, find_settings, postgresql_url
from matriarch.common.errors import Refused
from matriarch.postgres.version import VERSIONS
from matriarch.settings.project import DatabaseChoice
from matriarch.settings.sources.compose import PostgresService, Service, compose_files, read_stack
from matriarch.settings.sources.dotenv import read_values

_STORE_VOLUME = "matriarch-backups"
_STORE = "/backups"
_DATA = "/data"
_IMAGE_VARIABLE = "MATRIARCH_IMAGE"
_KEY_VARIABLE = "BACKUP_ENCRYPTION_KEY"
_PASSWORD_VARIABLE = "MATRIARCH_PGPASSWORD"  # noqa: S105 - a variable's name
_TOKEN_VARIABLE = "MATRIARCH_TOKEN"  # noqa: S105
_TOKEN_SECRET = "matriarch-token"  # noqa: S105
_PORT = 3001
_COMMAND = ("serve", "--listen", "0.0.0.0", "--token-file", f"/run/secrets/{_TOKEN_SECRET}")  # noqa: S104
_CONTINUOUS = 'With BACKUP_CONTINUOUS: "true" in its environment, about a minute.'
_SECRET_NAME = re.compile("PASS|PWD|SECRET", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class VolumeFile:
    """A SQLite file in a named volume."""

    compose_file: Path
    volume: str
    path: PurePosixPath  # inside the volume

    def __str__(self) -> str:
        return printable(f"{self.path} in the Compose volume {self.volume}")


def volume_files(root: Path, url: str | None = None) -> list[VolumeFile]:
    """Return the files that the services' variables name, or else the one that `url` means inside a service."""
    found: dict[tuple[str, PurePosixPath], VolumeFile] = {}
    for file, service in _services(root):
        urls = [url] if url else [setting.url for setting in find_settings(service.environment)]
        for each in urls:
            if each and is_sqlite_url(each) and (place := locate_in_volume(each, service)):
                found.setdefault(place, VolumeFile(file, *place))
    return list(found.values())


def data_folders(root: Path) -> list[str]:
    """Return where the services other than PostgreSQL mount their named volumes."""
    return sorted({target for _, service in _services(root) if not service.postgres for target in service.volumes})


def _services(root: Path) -> Iterator[tuple[Path, Service]]:
    for file in compose_files(root):
        with contextlib.suppress(OSError, Refused):
            yield from ((file, service) for service in read_stack(file))


def locate_in_volume(url: str, service: Service) -> tuple[str, PurePosixPath] | None:
    """Return the volume that has the URL's file, and the path inside it. Pure."""
    text = unwrap_url(url).partition(":")[2].partition("?")[0]
    # In `sqlite:///data/app.db`, the path is relative for some libraries and absolute for others.
    may_be_relative = not text.startswith("/") or re.match("sqlite:///[^/]", unwrap_url(url)) is not None
    path = PurePosixPath(os.path.normpath(text.lstrip("/")))
    for target in sorted(service.volumes, key=len, reverse=True):  # A volume may be mounted inside another.
        mount = PurePosixPath(target)
        starts = [PurePosixPath("/")] if text.startswith("/") else []
        if may_be_relative:
            # Without `working_dir`, the image sets it. Any folder above the volume is then possible.
            starts += [PurePosixPath(service.working_dir)] if service.working_dir else mount.parents
        for start in starts:
            if mount in (start / path).parents:
                return service.volumes[target], (start / path).relative_to(mount)
    return None


def print_for_sqlite(file: VolumeFile) -> None:
    settings = {
        "user": "0:0",  # The image of the application decides who owns the file. A restore keeps that owner.
        "environment": {"DATABASE_URL": _literal(f"file:{_DATA}/{file.path}")},
        "volumes": [f"{file.volume}:{_DATA}"],
    }
    _print(file.compose_file, settings, {}, _CONTINUOUS)


def print_for_postgresql(service: PostgresService, url: str) -> None:
    """`url` is the application's, and names the database. The login is the service's own, which can read all of it."""
    name = DatabaseChoice(url).identity.name or service.login["name"]
    address: dict[Piece, str] = {
        "user": service.login["user"],
        "host": service.name,
        "port": service.inner_port,
        "name": name,
    }
    environment = {"DATABASE_URL": postgresql_url(address)}
    missing = {}
    if password := service.login["password"]:
        variable = _variable_with(password, read_values(service.file.with_name(".env")))
        if variable is None:
            variable = _PASSWORD_VARIABLE
            missing[variable] = f"the password of {service.login['user']} in the service {service.name}"
        environment["PGPASSWORD"] = _required(variable)
    settings: dict[str, Any] = {"depends_on": [service.name], "environment": environment}
    if service.networks not in ((), ("default",)):
        # The default network is the way to a bucket, if the database's is internal.
        settings["networks"] = list(dict.fromkeys((*service.networks, "default")))
    _print(service.file, settings, missing, _continuous_offer(service.major))


def _continuous_offer(major: int | None) -> str:
    """Only the programs of the server's own major version can replay its WAL."""
    if str(major) in VERSIONS:
        return _CONTINUOUS
    versions = " or ".join(VERSIONS)
    if major is None:
        return f"{_CONTINUOUS} This image can restore such a backup only if the server runs PostgreSQL {versions}."
    return f"This image can restore a continuous backup of PostgreSQL {versions}, but the server runs {major}."


def _variable_with(password: str, variables: Mapping[str, str]) -> str | None:
    # A name such as POSTGRES_USER would show what the password is.
    return next((name for name, value in variables.items() if value == password and _SECRET_NAME.search(name)), None)


def _print(file: Path, settings: Mapping[str, Any], missing: Mapping[str, str], continuous_offer: str) -> None:
    """The service goes to standard output, so that it can be saved as a file."""
    stack = read_stack(file)
    for existing in stack:
        if {"DATABASE_URL", "BACKUP_STORE"} <= existing.environment.keys():
            command = f"docker compose run --rm {existing.name} status"
            usage(printable(f"This stack already has a backup service, and needs no `init`. Run `{command}`."))
    name = "matriarch-backup" if any(existing.name == "backup" for existing in stack) else "backup"
    taken = {port for existing in stack for port in existing.host_ports}
    host_port = next(port for port in itertools.count(_PORT) if port not in taken)
    service = {
        "image": _required(_IMAGE_VARIABLE),
        "command": list(_COMMAND),
        "init": True,
        "restart": "unless-stopped",
        "ports": [f"127.0.0.1:{host_port}:{_PORT}"],
        "secrets": [_TOKEN_SECRET],
        **settings,
    }
    service["environment"] = {
        **settings["environment"],
        _KEY_VARIABLE: _required(_KEY_VARIABLE),
        "BACKUP_STORE": _STORE,
    }
    service["volumes"] = [*settings.get("volumes", ()), f"{_STORE_VOLUME}:{_STORE}"]
    note(printable(f"Add this to {os.path.relpath(file)}:") + "\n")
    secrets = {_TOKEN_SECRET: {"environment": _TOKEN_VARIABLE}}
    show(
        yaml.safe_dump(
            {"services": {name: service}, "volumes": {_STORE_VOLUME: {}}, "secrets": secrets}, sort_keys=False
        )
    )

    needed = {
        _IMAGE_VARIABLE: f"REGISTRY/cli:{__version__}, which `make release` pushes from Matriarch's source",
        _KEY_VARIABLE: "the output of `openssl rand -hex 32`; keep a copy on another machine",
        _TOKEN_VARIABLE: "another output of `openssl rand -hex 32`",
        **missing,
    }
    defined = read_values(file.with_name(".env"))
    for variable, description in needed.items():
        if not defined.get(variable):
            note(printable(f"In .env, set {variable} to {description}."))
    note(f"A failure loses up to 24 hours. {continuous_offer}")
    writers = ", ".join(_writers(stack, settings)) or "your application"
    note(printable(f"Then add {name} to depends_on of {writers}, so that it stops later and stores the last commits."))
    note(
        f"Start it with `docker compose up --detach {name}`, and check it with `docker compose run --rm {name} status`."
    )
    note(f"Its dashboard is then at http://localhost:{host_port}/. Sign in with the value of {_TOKEN_VARIABLE}.")
    note("`docker compose down --volumes` deletes these backups too, so give the service a bucket: BACKUP_S3_BUCKET.\n")


def _writers(stack: list[Service], settings: Mapping[str, Any]) -> list[str]:
    """Return the services that mount the SQLite file's volume, or else those that have a database's settings."""
    if volumes := {mount.partition(":")[0] for mount in settings.get("volumes", ())}:
        return [service.name for service in stack if volumes & set(service.volumes.values())]
    return [service.name for service in stack if not service.postgres and find_settings(service.environment)]


def _required(variable: str) -> str:
    return f"${{{variable}:?}}"


def _literal(text: str) -> str:
    return text.replace("$", "$$")
