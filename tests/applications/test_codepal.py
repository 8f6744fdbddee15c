"""The quickstart's application and Prisma's own commands, on both engines. docs/cluster/prisma.md describes them."""

from __future__ import annotations

import sys
import uuid
from pathlib import Path

import pytest

from dev.applications.codepal import ApiError, WorkingCopy
from dev.applications.urls import with_host
from dev.host import PROJECT
from tests.applications.backups import Backups
from tests.postgres.backup.bed import Postgres


@pytest.fixture
def copy(backups: Backups, tmp_path: Path, request: pytest.FixtureRequest) -> WorkingCopy:
    """The application with an empty database. Its role cannot create databases, like a cluster's owner."""
    copy = WorkingCopy.create(tmp_path, DATABASE_URL=with_host(backups.url), PYTHONPATH=str(PROJECT / "operator"))
    if backups.url.startswith("file:"):
        return copy
    server: Postgres = request.getfixturevalue("server")
    shadow = f"shadow_{uuid.uuid4().hex[:8]}"
    server.sql(f"CREATE DATABASE {shadow} OWNER app")
    return copy.with_variables(SHADOW_DATABASE_URL=with_host(server.url(shadow, "app")))


def migrations_of(copy: WorkingCopy) -> Path:
    overlay = "development" if copy.variables["DATABASE_URL"].startswith("file:") else "production"
    return copy.folder.parent / overlay / "migrations"


def matriarch_migrate(copy: WorkingCopy, *arguments: str, expect: int = 0) -> str:
    command = [sys.executable, "-m", "matriarch.cli.main", "migrate", *arguments]
    return copy.run(*command, "--migrations", str(migrations_of(copy)), expect=expect)


def sql(copy: WorkingCopy, statement: str, expect: int = 0) -> list[str]:
    return copy.run("node", "sql.js", statement, expect=expect).splitlines()


def test_the_five_prisma_commands(copy: WorkingCopy) -> None:
    copy.prisma("migrate", "deploy")
    copy.prisma("migrate", "status")
    copy.prisma("generate")
    with copy.serve() as api:
        ann = api.sign_up("ann@example.com")
        api.create_project(ann, "Tides")

    for schema in copy.folder.glob("prisma/*.prisma"):
        schema.write_text(schema.read_text().replace("model User {\n", "model User {\n  bio String?\n"))
    copy.prisma("migrate", "dev", "--name", "bio")
    # Any difference between the schema and the three shipped migrations would be in this file too.
    (created,) = migrations_of(copy).glob("*_bio/migration.sql")
    statement = created.read_text().removeprefix("-- AlterTable")
    assert " ".join(statement.split()) == 'ALTER TABLE "User" ADD COLUMN "bio" TEXT;'
    copy.prisma("generate")
    with copy.serve() as api:
        assert api.projects(ann) == ["Tides"]

    if copy.variables["DATABASE_URL"].startswith("file:"):
        return  # The WebAssembly engine cannot reset SQLite: it deletes the rows, but keeps the tables.
    copy.prisma("migrate", "reset", "--force")
    assert sql(copy, 'SELECT count(*), count(bio) AS bios FROM "User"') == ["0\t0"]
    assert sql(copy, "SELECT count(*) FROM _prisma_migrations") == ["4"]


def test_users_get_only_their_own_projects_and_bad_requests_are_refused(copy: WorkingCopy) -> None:
    copy.prisma("generate")
    with copy.serve() as api:

        def refusal(path: str, body: object = None, token: str = "") -> int:
            with pytest.raises(ApiError) as caught:
                api.request(path, body, token=token)
            return caught.value.status

        assert refusal("/health") == 503
        matriarch_migrate(copy, "deploy", "--no-backup")
        assert api.request("/health") == {"healthy": True}

        ann = api.sign_up("ann@example.com")
        bob = api.sign_up("bob@example.com")
        api.create_project(ann, "Tides")
        assert (api.projects(ann), api.projects(bob)) == (["Tides"], [])

        assert refusal("/users", {"email": "ann@example.com", "password": "other"}) == 409
        assert refusal("/users", {"email": "eve@example.com"}) == 400
        assert refusal("/projects", {"name": 7}, ann) == 400
        assert refusal("/projects") == 401
        assert refusal("/nothing") == 404

    (error,) = sql(copy, "SELECT * FROM usr", expect=1)
    assert "usr" in error


def test_a_baseline_ends_p3005(copy: WorkingCopy) -> None:
    copy.prisma("migrate", "deploy")
    copy.prisma("generate")
    sql(copy, "DROP TABLE _prisma_migrations")
    assert "P3005" in copy.prisma("migrate", "deploy", expect=1)

    last = max(folder.name for folder in migrations_of(copy).iterdir() if folder.is_dir())
    matriarch_migrate(copy, "adopt", "--up-to", last)

    copy.prisma("migrate", "deploy")
    assert sql(copy, "SELECT count(*) FROM _prisma_migrations WHERE finished_at IS NOT NULL") == ["3"]


def test_resolving_a_failed_migration_ends_p3009(copy: WorkingCopy) -> None:
    name = "20250901090000_bio"
    file = migrations_of(copy) / name / "migration.sql"
    file.parent.mkdir()
    file.write_text('ALTER TABLE "Usr" ADD COLUMN "bio" TEXT;')
    copy.prisma("migrate", "deploy", expect=1)
    file.write_text('ALTER TABLE "User" ADD COLUMN "bio" TEXT;')
    assert "P3009" in copy.prisma("migrate", "deploy", expect=1)

    matriarch_migrate(copy, "resolve", "--rolled-back", name)

    copy.prisma("migrate", "deploy")
    copy.prisma("generate")
    assert sql(copy, 'SELECT count(bio) FROM "User"') == ["0"]
