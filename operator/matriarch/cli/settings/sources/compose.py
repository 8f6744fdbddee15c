"""Read the PostgreSQL services of a Compose file, and the addresses at which this machine reaches them."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from matriarch.cli.settings.env_file import decode
from matriarch.cli.settings.sources.documents import as_list, as_mapping, parse_yaml
from matriarch.cli.settings.sources.dotenv import read_content, read_values
from matriarch.common.database_variables import Piece, postgresql_url

_FILE = re.compile(r"(docker-)?compose([.-].+)?\.ya?ml")
_IMAGE = re.compile(r"(.*/)?(postgres(ql)?|postgis|pgvector|timescaledb(-ha)?|paradedb|pgautoupgrade)([:@].*)?")
# $$, $NAME, ${NAME}, ${NAME:-default}, ${NAME:+replacement} and ${NAME:?error}
_REFERENCE = re.compile(r"\$(?:\$|(?P<bare>\w+)|\{(?P<name>\w+)(?::?(?P<sign>[-?+])(?P<text>(?:\$\{.*?\}|[^}])*))?\})")
_PORT = re.compile(r"(?:(?P<host>.*):)?(?P<published>\d+):(?P<target>\d+)(?:/tcp)?")
_ONE_INTERFACE = re.compile(r"[1-9][\d.]+")  # an IPv4 address other than 0.0.0.0


@dataclass(frozen=True, slots=True)
class PostgresService:
    name: str
    address: str | None  # HOST:PORT, or None if the service publishes no fixed port
    login: Mapping[Piece, str] = field(repr=False)

    @property
    def url(self) -> str:
        return postgresql_url({**self.login, "host": self.address or self.name})


def is_compose(name: str) -> bool:
    return bool(_FILE.fullmatch(name)) and not re.search("override|example|sample", name)


def read_services(path: Path) -> list[PostgresService]:
    """Read the file together with its override file. Raises OSError and Refused."""
    variables = read_values(path.with_name(".env")) | dict(os.environ)
    merged: dict[str, dict[str, Any]] = {}
    for file in (path, path.with_suffix(".override.yml"), path.with_suffix(".override.yaml")):
        document = parse_yaml(decode(read_content(file)), file)
        for name, content in as_mapping(document.get("services")).items():
            service = as_mapping(content)
            earlier = merged.get(name, {})
            environment = earlier.get("environment", {}) | _environment(service, file.parent, variables)
            environment |= _from_secrets(environment, as_mapping(document.get("secrets")), file.parent)
            merged[name] = {**earlier, **service, "environment": environment}
    return [
        PostgresService(name, _published_address(service, variables), _login(service["environment"]))
        for name, service in merged.items()
        if _runs_postgresql(service, variables)
    ]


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
            values[name] = decode(read_content(folder / str(secret["file"]))).rstrip("\n")
    return values


def _login(environment: Mapping[str, str]) -> dict[Piece, str]:
    """Apply the defaults of PostgreSQL's image. The longer names are those of Bitnami's."""
    user = environment.get("POSTGRES_USER") or environment.get("POSTGRESQL_USERNAME") or "postgres"
    return {
        "user": user,
        "password": environment.get("POSTGRES_PASSWORD") or environment.get("POSTGRESQL_PASSWORD", ""),
        "name": environment.get("POSTGRES_DB") or environment.get("POSTGRESQL_DATABASE") or user,
    }


def _published_address(service: Mapping[str, Any], variables: Mapping[str, str]) -> str | None:
    inner_port = service["environment"].get("PGPORT") or "5432"
    if service.get("network_mode") == "host":
        return f"localhost:{inner_port}"
    addresses = {}
    for entry in as_list(service.get("ports")):
        text = entry
        if isinstance(entry, dict):
            text = ":".join(str(entry.get(key, "")) for key in ("host_ip", "published", "target"))
        if port := _PORT.fullmatch(_interpolate(text, variables)):
            is_one_interface = _ONE_INTERFACE.fullmatch(port["host"] or "")
            host = port["host"] if is_one_interface else "localhost"
            addresses[port["target"]] = f"{host}:{port['published']}"
    return addresses.get(inner_port) or next(iter(addresses.values()), None)
