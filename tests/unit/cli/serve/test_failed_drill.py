"""The health routes and notifications name a drill's failed query, without the row that it quoted."""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path

import pytest

from dev.host import PROJECT
from tests.unit.cli.support import matriarch


def test_only_the_drill_prints_the_row(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with contextlib.closing(sqlite3.connect("app.db")) as database:
        database.execute("CREATE TABLE member AS SELECT 'hunter2' AS mail")
    Path(".env").write_text("DATABASE_URL=file:./app.db\n")
    variables = {"HOME": str(tmp_path), "PYTHONPATH": str(PROJECT / "operator")}
    for command in ("init", "backup"):
        assert matriarch(command, **variables).returncode == 0

    drill = matriarch("drill", "--query", "SELECT json_extract('{}', mail) FROM member", **variables)
    assessment = matriarch("status", "-o", "json", **variables).stdout
    assert "hunter2" in drill.stderr
    assert ("QueryFailed" in assessment, "hunter2" in assessment) == (True, False)
