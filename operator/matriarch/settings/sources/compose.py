"""Read the services of a Compose file, and the addresses at which this machine reaches its PostgreSQL servers.

Compose itself merges the files where it is installed. Otherwise, only the file and its override file are read.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from matriarch.common.database_variables import Piece, postgresql_url
from matriarch.settings.sources.compose_program import ask_compose, with_overrides
from matriarch.settings.sources.documents import as_list, as_mapping, parse_yaml
from matriarch.settings.sources.dotenv import read_text, read_values

_FILE = re.compile(r"(docker-)?compose([.-].+)?\.ya?ml")
_TAGGED_BY_VERSION = ("postgres", "postgresql", "postgis", "pgautoupgrade")
_IMAGE = re.compile(r"(.*/)?(postgres(ql)?|postgis|pgvector|timescaledb(-ha)?|paradedb|pgautoupgrade)([:@].*)?")
# $$, $NAME, ${NAME}, ${NAME:-default}, ${NAME:+replacement} and ${NAME:?error}
_REFERENCE = re.compile(r"\$(?:\$|(?P<bare>\w+)|\{(?P<name>\w+)(?::?(?P<sign>[-?+])(?P<text>(?:\$\{.*?\}|[^}])*))?\})")
_PORT = re.compile(r"(?:(?P<host>.*):)?(?P<published>\d+):(?P<target>\d+)(?:/tcp)?")
_NAMED_VOLUME = re.compile(r"(?P<source>\w[\w.-]*):(?P<target>/[^:]*)(?::.*)?")
_ONE_INTERFACE = re.compile(r"[1-9][\d.]+")  # an IPv4 address other than 0.0.0.0


@dataclass(frozen=True, slots=True)
class PostgresService:
    name: str
    address: str | None  # HOST:PORT, or None if the service publishes no fixed port
    login: Mapping[Piece, str] = field(repr=False)
    file: Path
    host_names: frozenset[str]  # by which other services reach it
    inner_port: str
    networks: tuple[str, ...]
    major: int | None = None  # if the image's tag has it

    @property
    def url(self) -> str:
        return postgresql_url({**self.login, "host": self.address or self.name})


@dataclass(frozen=True, slots=True)
class Service:
    name: str
    environment: Mapping[str, str] = field(repr=False)
    volumes: Mapping[str, str]  # the named volume at each mount point
    working_dir: str = ""
    postgres: PostgresService | None = None
    host_ports: frozenset[int] = frozenset()  # the fixed ones that it publishes


def is_compose(name: str) -> bool:
    return bool(_FILE.fullmatch(name)) and not re.search("override|example|sample", name)


def compose_files(folder: Path) -> list[Path]:
    """Return the folder's Compose files other than those for tests. The shortest name is usually the main one."""
    files = [path for path in folder.glob("*compose*") if is_compose(path.name) and "test" not in path.name]
    return sorted(files, key=lambda path: (len(path.name), path))


def read_services(path: Path) -> list[PostgresService]:
    """Raises OSError and Refused."""
    return [service.postgres for service in read_stack(path) if service.postgres]


def read_stack(path: Path) -> list[Service]:
    """Raises OSError and Refused."""
    variables = read_values(path.with_name(".env")) | dict(os.environ)
    if complete := ask_compose(path, variables):
        documents = [complete]
    else:
        documents = [parse_yaml(read_text(file), file) for file in with_overrides(path)]
    merged: dict[str, dict[str, Any]] = {}
    for document in documents:
        for name, content in as_mapping(document.get("services")).items():
            service = as_mapping(content)
            earlier = merged.get(name, {})
            environment = earlier.get("environment", {}) | _environment(service, path.parent, variables)
            environment |= _from_secrets(environment, as_mapping(document.get("secrets")), path.parent)
            merged[name] = {**earlier, **service, "environment": environment}
    return [
        Service(
            name=name,
            environment=service["environment"],
            volumes=_named_volumes(service, variables),
            working_dir=_interpolate(service.get("working_dir", ""), variables),
            postgres=_postgres(name, service, path, variables) if _runs_postgresql(service, variables) else None,
            host_ports=frozenset(int(port["published"]) for port in _fixed_ports(service, variables)),
        )
        for name, service in merged.items()
    ]


def _postgres(name: str, service: Mapping[str, Any], file: Path, variables: Mapping[str, str]) -> PostgresService:
    networks = service.get("networks")
    other_names = [service.get("container_name"), service.get("hostname")]
    for network in as_mapping(networks).values():
        other_names += as_list(as_mapping(network).get("aliases"))
    return PostgresService(
        name=name,
        address=_published_address(service, variables),
        login=_login(service["environment"]),
        file=file,
        host_names=frozenset({name, *(_interpolate(other, variables) for other in other_names if other)}),
        inner_port=_inner_port(service),
        networks=tuple(map(str, as_mapping(networks) or as_list(networks))),
        major=_major(_interpolate(service.get("image", ""), variables)),
    )


def _major(image: str) -> int | None:
    """Read tags such as `16.4-alpine` and `2.17.2-pg16`. That of an extension's image may be its own version."""
    name, _, tag = image.partition("@")[0].rpartition("/")[2].partition(":")
    match = re.search(r"pg(\d+)", tag)
    if match is None and name in _TAGGED_BY_VERSION:
        match = re.match(r"(\d+)", tag)
    return int(match[1]) if match else None


def _named_volumes(service: Mapping[str, Any], variables: Mapping[str, str]) -> dict[str, str]:
    volumes = {}
    for entry in as_list(service.get("volumes")):
        text = f"{entry.get('source', '')}:{entry.get('target', '')}" if isinstance(entry, dict) else entry
        if mount := _NAMED_VOLUME.fullmatch(_interpolate(text, variables)):
            volumes[mount["target"]] = mount["source"]
    return volumes


def _runs_postgresql(service: Mapping[str, Any], variables: Mapping[str, str]) -> bool:
    if _IMAGE.fullmatch(_interpolate(service.get("image", ""), variables)):
        return True
    return "build" in service and "/var/lib/postgresql" in str(service.get("volumes"))


def _interpolate(value: object, variables: Mapping[str, str]) -> str:
    def substitute(match: re.Match[str]) -> str:
        if match[0] == "$$":
            return "$"
        replacement = variables.get(match["bare"] or match["name"], "")
        if (match["sign"] == "-" and not replacement) or (match["sign"] == "+" and replacement):
            return _interpolate(match["text"], variables)
        return replacement

    return _REFERENCE.sub(substitute, str(value))


def _environment(service: Mapping[str, Any], folder: Path, variables: Mapping[str, str]) -> dict[str, str]:
    files = [as_mapping(entry).get("path", entry) for entry in as_list(service.get("env_file"))]
    environment = read_values(*(folder / _interpolate(file, variables) for file in files))
    entries = service.get("environment")
    if not isinstance(entries, dict):
        assignments = [str(entry).partition("=") for entry in as_list(entries)]
        entries = {name: value for name, _, value in assignments}
    for name, value in entries.items():
        environment[name] = _interpolate(value, variables) if value else variables.get(name, "")
    return environment


def _from_secrets(environment: Mapping[str, str], secrets: Mapping[str, Any], folder: Path) -> dict[str, str]:
    """Follow a variable such as POSTGRES_PASSWORD_FILE=/run/secrets/NAME to that secret's file."""
    values = {}
    for name in ("POSTGRES_USER", "POSTGRES_PASSWORD", "POSTGRES_DB"):
        secret_name = environment.get(f"{name}_FILE", "").removeprefix("/run/secrets/")
        secret = as_mapping(secrets.get(secret_name))
        if "file" in secret:
            values[name] = read_text(folder / str(secret["file"])).rstrip("\n")
    return values


def _login(environment: Mapping[str, str]) -> dict[Piece, str]:
    """Apply the defaults of PostgreSQL's image. The longer names are those of Bitnami's."""
    user = environment.get("POSTGRES_USER") or environment.get("POSTGRESQL_USERNAME") or "postgres"
    return {
        "user": user,
        "password": environment.get("POSTGRES_PASSWORD") or environment.get("POSTGRESQL_PASSWORD", ""),
        "name": environment.get("POSTGRES_DB") or environment.get("POSTGRESQL_DATABASE") or user,
    }


def _inner_port(service: Mapping[str, Any]) -> str:
    return str(service["environment"].get("PGPORT") or "5432")


def _published_address(service: Mapping[str, Any], variables: Mapping[str, str]) -> str | None:
    inner_port = _inner_port(service)
    if service.get("network_mode") == "host":
        return f"localhost:{inner_port}"
    addresses = {}
    for port in _fixed_ports(service, variables):
        is_one_interface = _ONE_INTERFACE.fullmatch(port["host"] or "")
        host = port["host"] if is_one_interface else "localhost"
        addresses[port["target"]] = f"{host}:{port['published']}"
    return addresses.get(inner_port) or next(iter(addresses.values()), None)


def _fixed_ports(service: Mapping[str, Any], variables: Mapping[str, str]) -> Iterator[re.Match[str]]:
    for entry in as_list(service.get("ports")):
        text = entry
        if isinstance(entry, dict):
            text = ":".join(str(entry.get(key, "")) for key in ("host_ip", "published", "target"))
        if port := _PORT.fullmatch(_interpolate(text, variables)):
            yield port
