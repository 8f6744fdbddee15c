"""The sample application, whose one-statement mode is the quickstart's `sql` command."""

import sqlite3
import subprocess
import sys

from dev.codepal.schema import OVERLAYS


def run_sql(database, statement):
    command = [sys.executable, OVERLAYS / "base/codepal.py", statement]
    environment = {"DATABASE_URL": f"file:{database}"}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)


def test_a_mistyped_statement_fails_with_one_line(tmp_path):
    database = tmp_path / "app.db"
    sqlite3.connect(database).close()

    result = run_sql(database, "SELECT * FROM Usr")

    assert result.returncode == 1
    (line,) = result.stderr.splitlines()
    assert "Usr" in line
