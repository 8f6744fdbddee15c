"""A Prisma project with a SQLite database, and ways to run the command in it."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
from typer.testing import CliRunner

from matriarch.cli.main import build_app
from matriarch.settings.project import Project
from tests.sqlite.support import NOTES, execute

KEY = "5f" * 16 + "0123456789abcdef" * 2
URL = 'DATABASE_URL="file:./dev.db?connection_limit=1"\n'


@pytest.fixture(autouse=True)
def database(tmp_path, monkeypatch):
    """The file of a Prisma project, which is the working directory."""
    for name in [name for name in os.environ if name.startswith(("BACKUP_", "DATABASE_URL"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("NO_GCE_CHECK", "true")
    monkeypatch.chdir(tmp_path)
    Path("prisma").mkdir()
    Path("prisma/schema.prisma").write_text('datasource db {\n provider = "sqlite"\n url = env("DATABASE_URL")\n}')
    Path(".env").write_text(URL)
    execute(tmp_path / "prisma/dev.db", NOTES)
    return tmp_path / "prisma/dev.db"


def run(*arguments, code=0, **environment):
    result = CliRunner().invoke(build_app(), arguments, env=environment, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result


def in_home(name):
    """The path of `backup.key` or `backups` for the project in the working directory."""
    return Project.find().home.path / name


def json_output(*arguments, **options):
    return json.loads(run(*arguments, "-o", "json", **options).stdout)
