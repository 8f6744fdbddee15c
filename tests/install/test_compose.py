"""`init` with the real Docker Compose, whose `config` needs no engine."""

import json
import os
import shutil
from pathlib import Path

import pytest

from dev.host import run as run_program
from dev.toolchain import conda_environment
from matriarch.cli.project.choice import choose_database
from matriarch.settings.sources import reference
from tests.unit.cli.project.support import database, run  # noqa: F401

SERVICE = "services: {db: {image: 'postgres:17', ports: ['5433:5432']}}"
UNPUBLISHED = "services: {db: {image: 'postgres:17', profiles: [data], environment: {POSTGRES_PASSWORD: a$$b}}}"
URL = "DATABASE_URL=postgresql://postgres@db:5432/shop\n"
POSTGRESQL_STACK = """
services: {db: {image: postgres, networks: [inner], environment: {POSTGRES_PASSWORD: $DB_PASSWORD}}}
networks: {inner: {internal: true}}
"""
SQLITE_STACK = """
services: {app: {image: notes, volumes: ['data:/srv'], environment: {DB_PATH: /srv/notes.db}}}
volumes: {data: {}}
"""


@pytest.fixture(autouse=True)
def compose(database, monkeypatch):  # noqa: F811
    monkeypatch.setenv("PATH", str(conda_environment.ensure("compose", "docker-compose") / "bin"), prepend=os.pathsep)
    monkeypatch.setattr(reference, "is_known_host", lambda name: False)
    shutil.rmtree("prisma")
    Path(".env").unlink()


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)


@pytest.mark.parametrize(
    "files",
    [
        {"compose.yaml": "include: [infra/db.yaml]", "infra/db.yaml": SERVICE},
        {"compose.yaml": "services: {db: {extends: {file: infra/db.yaml, service: db}}}", "infra/db.yaml": SERVICE},
        {
            "compose.yaml": UNPUBLISHED,
            "compose.dev.yaml": "services: {db: {ports: ['5433:5432']}}",
            ".env": URL + "COMPOSE_FILE=compose.yaml:compose.dev.yaml",
        },
        {"compose.yaml": SERVICE.replace("ports", "user: '${UNSET:?}', ports")},  # Compose rejects this file.
    ],
)
def test_the_published_port_is_found(files):
    write({".env": URL, **files})
    assert choose_database(Path.cwd(), None).url == "postgresql://postgres@localhost:5433/shop"


def test_a_dollar_in_a_password_stays():
    write({"compose.yaml": UNPUBLISHED, "compose.override.yaml": "services: {db: {ports: ['5433:5432']}}"})
    assert choose_database(Path.cwd(), None).url == "postgresql://postgres:a%24b@localhost:5433/postgres"


@pytest.mark.parametrize(
    ("stack", "environment"),
    [
        (
            POSTGRESQL_STACK,
            {"DATABASE_URL": "postgresql://postgres@db:5432/postgres", "PGPASSWORD": "s3cret"},
        ),
        (
            SQLITE_STACK,
            {"DATABASE_URL": "file:/data/notes.db"},
        ),
    ],
)
def test_compose_accepts_the_printed_service(stack, environment):
    write(
        {
            "compose.yaml": stack,
            ".env": "DB_PASSWORD=s3cret\nMATRIARCH_IMAGE=cli\nBACKUP_ENCRYPTION_KEY=key\nMATRIARCH_TOKEN=token",
        }
    )
    write({"compose.override.yaml": run("init", code=2).stdout})
    config = json.loads(run_program("docker-compose", "config", "--format=json"))
    service = config["services"]["backup"]
    (port,) = service["ports"]
    assert (port["host_ip"], port["published"], port["target"]) == ("127.0.0.1", "3001", 3001)
    (secret,) = service["secrets"]
    assert service["command"][-2:] == ["--token-file", secret["target"]]
    assert config["secrets"][secret["source"]]["environment"] == "MATRIARCH_TOKEN"
    assert service["environment"] == {**environment, "BACKUP_ENCRYPTION_KEY": "key", "BACKUP_STORE": "/backups"}
    assert run("init", code=2).stdout == ""  # The service is not proposed twice.
