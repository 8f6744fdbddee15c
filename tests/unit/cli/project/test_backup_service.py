"""The Compose service that `init` prints for a database which only containers can reach."""

import shutil
from pathlib import Path, PurePosixPath

import pytest
import yaml

from matriarch.cli.project.backup_service import locate_in_volume
from matriarch.cli.terminal import Exit
from matriarch.settings.sources import compose_program, reference
from matriarch.settings.sources.compose import Service
from tests.sqlite.support import NOTES, execute
from tests.unit.cli.project.support import run

PASSWORD = "s3cret"
POSTGRESQL = """
services:
  backup: {image: another-program}
  db:
    image: postgres:17
    networks: [inner]
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD:-s3cret}
      POSTGRES_DB: first
      PGPORT: 6543
"""
SQLITE = """
services:
  app:
    image: notes
    environment: [DATABASE_URL=file:/var/lib/notes/db/notes.db, CACHE_DB_PATH=/var/lib/notes/cache.db]
    volumes: ["./static:/static", "data:/var/lib/notes"]
"""


@pytest.fixture(autouse=True)
def without_compose(database, monkeypatch):
    shutil.rmtree("prisma")
    Path(".env").unlink()
    monkeypatch.setattr(compose_program, "_PROGRAMS", ())
    monkeypatch.setattr(reference, "is_known_host", lambda name: False)


def printed_services(compose, *options, code=Exit.USAGE):
    Path("compose.yaml").write_text(compose)
    result = run("init", *options, code=code)
    assert PASSWORD not in result.output
    assert not Path("matriarch.env").exists()
    return yaml.safe_load(result.stdout)["services"] if result.stdout else {}


def test_the_service_joins_the_databases_network_and_refers_to_its_password():
    Path(".env").write_text(f"DB_PASSWORD={PASSWORD}\nDATABASE_URL=postgresql://app:other@db:6543/shop")
    service = printed_services(POSTGRESQL)["matriarch-backup"]
    assert service["environment"]["DATABASE_URL"] == "postgresql://postgres@db:6543/shop"
    assert service["environment"]["PGPASSWORD"] == "${DB_PASSWORD:?}"
    assert (service["depends_on"], service["networks"]) == (["db"], ["inner", "default"])


@pytest.mark.parametrize(
    ("image", "is_promised"),
    [
        ("postgres:17", True),
        ("registry.example.com:5000/postgres:18.1-alpine@sha256:16", True),
        ("postgres:16-alpine", False),
        ("postgis/postgis:15-3.4", False),
        ("timescale/timescaledb:2.17.2-pg16", False),
        ("pgvector/pgvector:pg17", True),
    ],
)
def test_a_minute_is_promised_only_if_the_image_has_the_servers_version(image, is_promised):
    Path("compose.yaml").write_text(POSTGRESQL.replace("postgres:17", image))
    assert ("a minute" in run("init", code=Exit.USAGE).stderr) == is_promised


def test_a_password_in_the_compose_file_is_not_repeated():
    execute(Path("test.db"), NOTES)
    environment = printed_services(POSTGRESQL)["matriarch-backup"]["environment"]
    assert environment["DATABASE_URL"] == "postgresql://postgres@db:6543/first"
    assert environment["PGPASSWORD"] == "${MATRIARCH_PGPASSWORD:?}"


def test_the_dashboard_gets_a_free_port_on_the_hosts_loopback():
    service = printed_services(SQLITE + "    ports: ['3001:3000', {published: 3002, target: 80}]")["backup"]
    assert service["ports"] == ["127.0.0.1:3003:3001"]
    assert service["command"] == [
        "serve",
        "--listen",
        "0.0.0.0",
        "--token-file",
        f"/run/secrets/{service['secrets'][0]}",
    ]


def test_the_service_mounts_the_volume_of_a_sqlite_file():
    service = printed_services(SQLITE)["backup"]
    assert service["environment"]["DATABASE_URL"] == "file:/data/db/notes.db"
    assert service["volumes"] == ["data:/data", "matriarch-backups:/backups"]


@pytest.mark.parametrize(
    "compose", [SQLITE, POSTGRESQL + "  app: {image: shop, environment: [DATABASE_URL=postgresql://app@db:6543/first]}"]
)
def test_the_application_is_named_as_the_service_to_stop_first(compose):
    Path("compose.yaml").write_text(compose)
    (advice,) = (line for line in run("init", code=Exit.USAGE).stderr.splitlines() if "depends_on" in line)
    assert " app," in advice


def test_a_file_that_no_variable_names_is_given_by_its_path_in_the_container():
    compose = "services: {app: {image: notes, volumes: ['data:/var/lib/notes']}}"
    assert printed_services(compose) == {}
    service = printed_services(compose, "--url", "file:/var/lib/notes/a.db", code=Exit.NOT_FOUND)["backup"]
    assert service["environment"]["DATABASE_URL"] == "file:/data/a.db"


def test_a_file_on_this_machine_is_still_taken_and_the_volume_is_named():
    Path("compose.yaml").write_text(SQLITE)
    execute(Path("dev.db"), NOTES)
    assert "db/notes.db" in run("init").stderr


@pytest.mark.parametrize(
    ("url", "working_dir", "expected"),
    [
        ("file:/app/data/a.db?mode=rwc", "", ("data", "a.db")),
        ("sqlite:////app/data/sub/a.db", "", ("data", "sub/a.db")),
        ("file:/app/data/inner/a.db", "", ("inner", "a.db")),
        ("file:./data/a.db", "", ("data", "a.db")),
        ("sqlite:///data/a.db", "/app", ("data", "a.db")),
        ("file:a.db", "/app/data", ("data", "a.db")),
        ("file:./data/a.db", "/srv", None),
        ("file:/data/a.db", "", None),
        ("file:a.db", "", None),
        ("file:/app/data/../a.db", "", None),
    ],
)
def test_a_path_is_located_in_the_volumes(url, working_dir, expected):
    service = Service("app", {}, {"/app/data": "data", "/app/data/inner": "inner"}, working_dir)
    assert locate_in_volume(url, service) == (expected and (expected[0], PurePosixPath(expected[1])))
