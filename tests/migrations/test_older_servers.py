"""Commands that start a temporary server work with the programs of the older versions that distributions ship."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

import pytest

from dev.toolchain import conda_environment
from tests.migrations.checks import check, deploy, matriarch
from tests.migrations.project import Project
from tests.postgres.online_import.servers import PASSWORD, LocalServer

pytestmark = pytest.mark.timeout(600)

START = "CREATE TABLE guest (id integer PRIMARY KEY, note text); INSERT INTO guest VALUES (1, 'a'), (2, 'b')"
STORE = ("--store", "store")


@pytest.fixture(scope="module", params=[14, 16])
def older(request):
    """A running server, with its programs first on PATH."""
    programs = conda_environment.ensure("postgresql", f"postgresql={request.param}") / "bin"
    with tempfile.TemporaryDirectory(dir="/tmp") as root, pytest.MonkeyPatch.context() as patch:
        Path(root).chmod(0o755)
        patch.setenv("PATH", str(programs), prepend=os.pathsep)
        for name in ("initdb", "postgres"):
            command = f"setpriv --reuid=65534 --regid=65534 --clear-groups {programs / name}"
            Path(root, name).write_text(f'#!/bin/sh\ncd /\nexec {command} "$@"\n')
            Path(root, name).chmod(0o755)
        server = LocalServer(Path(root, "server"), Path(root))
        try:
            yield server.initialize()
        finally:
            server.stop()


def test_checks_rehearsals_drills_and_table_restores(older, tmp_path):
    older.sql("CREATE DATABASE shop OWNER admin")
    project = Project(tmp_path, "postgresql", f"postgresql://admin:{PASSWORD}@127.0.0.1:{older.port}/shop")
    project.prepare(START, "ALTER TABLE guest DROP note")
    matriarch(project, "backup", "--url", project.url, *STORE)

    check(project, *STORE, reason="DestructiveMigration")
    check(project, "--empty", "postgresql")
    matriarch(project, "drill", *STORE)

    older.sql("DELETE FROM guest WHERE id = 2", database="shop")
    matriarch(project, "restore", "--to", project.url, *STORE, "--table", "guest", "--into-schema", "restored")
    assert older.sql("SELECT count(*) FROM restored.guest", database="shop") == [(2,)]

    project.add("2", "ALTER TABLE guest ADD age integer DEFAULT 30")
    deploy(project, *STORE, "--rehearse")
    assert older.sql("TABLE guest", database="shop") == [(1, "a", 30)]
