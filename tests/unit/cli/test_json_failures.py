"""With `-o json`, standard output is one JSON document, also after a failure."""

import json
import shutil
from pathlib import Path

import pytest

from matriarch.cli.terminal import Exit
from tests.unit.cli.project.support import KEY, database, json_output, run

__all__ = ["database"]


@pytest.mark.parametrize(
    ("command", "code", "reason"),
    [
        (
            "restore --backup backup-2026-01-01T00:00:00.000Z-aaaaaaaaaa.db.gz.enc --yes",
            Exit.NOT_FOUND,
            "BackupNotFound",
        ),
        ("restore", Exit.USAGE, "Usage"),  # It cannot ask for confirmation.
        ("restore --no-such-option", Exit.USAGE, "Usage"),
        ("backup --url file:missing.db", Exit.NOT_FOUND, "DatabaseNotFound"),
        ("expire --keep-count many", Exit.USAGE, "Usage"),
    ],
)
def test_a_failure_prints_its_reason_and_message(command, code, reason):
    run("init")
    result = run(*command.split(), "-o", "json", code=code)
    error = json.loads(result.stdout)["error"]
    assert error["reason"] == reason
    assert error["message"] in result.stderr
    assert run(*command.split(), code=code).stdout == ""


def test_a_result_is_not_followed_by_a_second_document(database):
    run("init")
    database.unlink()
    assert "error" not in json_output("status", code=Exit.DEGRADED)


def test_each_failed_store_has_its_error():
    Path("matriarch.env").write_text(f"BACKUP_STORE=first,second\nBACKUP_ENCRYPTION_KEY={KEY}\n")
    run("backup")
    shutil.rmtree("first")
    document = json_output("backups", code=Exit.NOT_FOUND)
    assert (len(document["backups"]), "error" in document) == (1, False)
    assert [(store["ok"], "error" in store) for store in document["stores"]] == [(False, True), (True, False)]
    shutil.rmtree("second")
    assert json_output("backups", code=Exit.NOT_FOUND)["error"] == document["stores"][0]["error"]
