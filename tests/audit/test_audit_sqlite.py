"""`matriarch audit` on a SQLite file."""

from __future__ import annotations

import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path

from tests.insights.health.cli import json_output


def test_files_that_other_users_can_open_are_reported():
    def modes(expect=0):
        result = json_output("audit", "--url", "file:./dev.db", cwd=folder, expect=expect)
        assert result["notChecked"]
        return {Path(finding["subject"]).name: finding["severity"] for finding in result["findings"]}

    # Only its owner can enter pytest's own directory.
    with tempfile.TemporaryDirectory(dir="/tmp") as name, closing(sqlite3.connect(f"{name}/dev.db")) as database:
        folder = Path(name)
        database.executescript("PRAGMA journal_mode = wal; CREATE TABLE t (a)")
        for suffix, mode in (("", 0o644), ("-wal", 0o666), ("-shm", 0o660)):
            (folder / f"dev.db{suffix}").chmod(mode)
        assert modes() == {}
        folder.chmod(0o755)
        assert modes(expect=1) == {"dev.db": "warning", "dev.db-wal": "critical"}


def test_a_missing_file_does_not_pass_and_is_not_created(tmp_path):
    result = json_output("audit", "--url", "file:./missing.db", cwd=tmp_path, expect=1)
    assert [finding["id"] for finding in result["findings"]] == ["audit-incomplete"]
    assert not list(tmp_path.iterdir())
