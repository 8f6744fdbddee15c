"""The flags that override a refusal, or that tell whether an old key may be destroyed."""

from __future__ import annotations

import json
import secrets

import pytest

from matriarch.cli.terminal import Exit
from tests.sqlite.support import NOTES, Project, execute, query

URL = "file:./dev.db"


@pytest.mark.parametrize("command", [("restore", "--to", "file:./copy.db"), ("verify",), ("drill",)], ids=" ".join)
def test_a_user_with_a_key_must_allow_an_unencrypted_backup(project: Project, command: tuple[str, ...]) -> None:
    execute(project.database, NOTES)
    assert project.run("backup", "--url", URL, "--unencrypted", key=False).returncode == 0
    refused = project.run(*command)
    copy = project.folder / "copy.db"
    assert refused.returncode != 0
    assert "not encrypted" in refused.stderr
    assert not copy.exists()
    assert project.run(*command, "--allow-unencrypted").returncode == 0
    if command[0] == "restore":
        assert query(copy, "SELECT body FROM note") == ["first", "second"]


def test_same_database_continues_the_store_and_keeps_its_backups(project: Project) -> None:
    execute(project.database, NOTES)
    first = project.backup().body.id
    execute(project.folder / "blog.db", "CREATE TABLE post AS SELECT 'hello' AS title")
    assert "[PrefixOwnedByAnother]" in project.run("backup", "--url", "file:./blog.db").stderr
    second = project.json("backup", "--url", "file:./blog.db", "--same-database")["id"]
    project.restore(project.folder / "first.db", backup=first)
    project.restore(project.folder / "second.db", backup=second)
    assert query(project.folder / "first.db", "SELECT body FROM note") == ["first", "second"]
    assert query(project.folder / "second.db", "SELECT title FROM post") == ["hello"]


def test_retire_changes_nothing_and_fails_while_a_backup_needs_the_old_key(project: Project) -> None:
    def stored() -> dict[str, bytes]:
        return {str(file): file.read_bytes() for file in (project.folder / "store").rglob("*") if file.is_file()}

    execute(project.database, NOTES)
    project.backup()
    new_key = project.folder / "new-key"
    new_key.write_text(secrets.token_hex(32))
    rotate = ("keys", "rotate", "--new-key", str(new_key))
    before = stored()
    early = project.run(*rotate, "--dry-run", "-o", "json")
    assert (early.returncode, len(json.loads(early.stdout)["notOpened"])) == (Exit.DEGRADED, 1)
    assert stored() == before

    project.json(*rotate)
    assert project.json(*rotate, "--dry-run")["notOpened"] == []
    project.key_file = new_key
    project.json("restore", "--to", "file:./copy.db")
    assert query(project.folder / "copy.db", "SELECT body FROM note") == ["first", "second"]
