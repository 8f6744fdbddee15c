"""`matriarch init` with real Django in a subfolder, on both engines."""

import json
import shutil

import pytest

from dev import migration_tools
from dev.host import run
from matriarch.common.database_url import sqlite_path
from matriarch.sql.url import parse_url
from tests.migrations.checks import matriarch

pytestmark = pytest.mark.timeout(600)


def django_database(project):
    if project.engine == "sqlite":
        return {"ENGINE": "django.db.backends.sqlite3", "NAME": str(sqlite_path(project.url))}
    url = parse_url(project.url)
    login = {key.upper(): url.settings.get(key) for key in ("host", "port", "user")}
    return {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": url.settings["dbname"],
        "PASSWORD": url.password,
        **login,
    }


def test_django_in_a_subfolder_is_backed_up_and_checked_from_the_root(project):
    shutil.rmtree(project.root / "prisma")
    (project.root / ".venv").symlink_to(migration_tools.python_tools().parent)
    source = project.root / "src"
    source.mkdir()
    run(project.root / ".venv/bin/django-admin", "startproject", "shop", source)
    with (source / "shop/settings.py").open("a") as settings:
        settings.write(f"DATABASES['default'] = {django_database(project)!r}\n")
    project.sql("CREATE TABLE guest AS SELECT 1 AS id")

    matriarch(project, "init")

    assert not (project.root / ".matriarch/database-url").exists()
    assert json.loads(matriarch(project, "backup", "-o", "json").stdout)["rows"] == 1
    assert json.loads(matriarch(project, "migrate", "check", "-o", "json").stdout)["rehearsal"]
