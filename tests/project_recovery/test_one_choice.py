"""The command and REST restore the same data, refuse the same requests, and leave the same protection behind."""

from __future__ import annotations

import asyncio
import shutil
import socket
import time
from collections import Counter
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from typer.testing import CliRunner

from matriarch.cli.main import build_app
from matriarch.common.errors import Refused
from matriarch.local import stores
from matriarch.repository.stores.local import LocalDirectory
from matriarch.serve.operations import Operation
from tests.project_recovery.support import run_in_serve, write_env_file
from tests.sqlite.support import execute, query
from tests.unit.cli.project.support import KEY, json_output, run

DATABASE = Path("shop.db")


def by_command(backup="latest"):
    """Return whether the backup was restored."""
    return (
        CliRunner().invoke(build_app(), ["restore", "--backup", backup, "--yes"], catch_exceptions=False).exit_code == 0
    )


def by_rest(backup="latest"):
    try:
        return asyncio.run(run_in_serve(Operation("Restore", "requested"), backup)).state == "Complete"
    except Refused:
        return False


ENTRY_POINTS = pytest.mark.parametrize("restore", [by_command, by_rest])


def create_project(settings="BACKUP_STORE=disk"):
    write_env_file("file:shop.db", f"BACKUP_ENCRYPTION_KEY={KEY}\nBACKUP_SCHEDULE=off\n{settings}\n")
    execute(DATABASE, "CREATE TABLE member (email TEXT)")
    execute(DATABASE, "CREATE INDEX by_email ON member (email)")
    return add_and_back_up("first@example.com")


def add_and_back_up(email):
    execute(DATABASE, f"INSERT INTO member VALUES ('{email}')")
    return json_output("backup")["id"]


def members():
    return query(DATABASE, "SELECT count(*) FROM member")[0]


@ENTRY_POINTS
def test_a_backup_that_failed_its_drill_is_not_the_latest(restore):
    create_project()
    sound = DATABASE.read_bytes()
    DATABASE.write_bytes(sound.replace(b"first@", b"firs#@", 1))  # Only a full check compares the row with its index.
    run("backup")
    run("drill", code=1)
    DATABASE.write_bytes(sound)

    assert not restore()
    assert DATABASE.read_bytes() == sound


@ENTRY_POINTS
def test_a_store_that_lost_its_data_is_passed_over(restore):
    create_project("BACKUP_STORE=disk,nas")
    shutil.rmtree("nas/logical")
    DATABASE.unlink()

    assert restore()
    assert members() == 1


@ENTRY_POINTS
def test_the_state_after_a_rollback_is_the_newest_in_every_store(restore):
    first = create_project("BACKUP_STORE=disk,nas")
    add_and_back_up("mistake@example.com")

    assert restore(first)

    assert json_output("status")["health"] == "healthy"
    for store in ("disk", "nas"):
        run("restore", "--store", store, "--to", f"file:{store}.db")
        assert query(Path(f"{store}.db"), "SELECT count(*) FROM member")[0] == 1


@ENTRY_POINTS
def test_an_abandoned_state_is_no_protection_while_the_backup_after_it_fails(restore, monkeypatch):
    first = create_project()
    add_and_back_up("mistake@example.com")
    time.sleep(1)  # The rollback's time has whole seconds.

    def refuse(*_, **__):
        raise Refused("The disk is read-only.", reason="PermissionDenied")

    with monkeypatch.context() as patch:
        patch.setattr(LocalDirectory, "upload", refuse)
        assert restore(first)

    assert json_output("status", code=1)["assessment"]["recoverableUntil"] is None
    run("backup")
    assert json_output("status")["assessment"]["recoverableUntil"] is not None


def test_a_restore_from_an_older_store_is_a_rollback():
    create_project()
    run("backup", "--store", "usb")
    add_and_back_up("mistake@example.com")

    run("restore", "--store", "usb", "--yes")
    run("restore", "--yes")

    assert members() == 1


def test_an_abandoned_state_is_no_protection_if_its_store_was_unavailable():
    create_project()
    run("backup", "--store", "usb")
    time.sleep(1)  # Backups and the rollback have whole seconds.
    add_and_back_up("mistake@example.com")
    time.sleep(1)

    Path("disk").rename("unmounted")
    run("restore", "--store", "usb", "--yes")
    Path("unmounted").rename("disk")

    assessment = json_output("status", code=1)["assessment"]
    assert assessment["recoverableUntil"] is None
    assert [problem["reason"] for problem in assessment["problems"]] == ["RolledBack"]


@pytest.mark.parametrize(
    ("earlier", "option"), [("--unencrypted", "--allow-unencrypted"), ("--key-file=old.key", "--key-file=old.key")]
)
def test_the_backup_after_a_rollback_has_the_projects_key(earlier, option):
    create_project()
    Path("old.key").touch(mode=0o600)
    Path("old.key").write_text(KEY[::-1])
    backup = json_output("backup", earlier)["id"]
    add_and_back_up("mistake@example.com")

    run("restore", "--backup", backup, "--to", "file:shop.db", "--yes", option)

    newest = json_output("backups")["backups"][0]
    assert (newest["state"], newest["rows"]) == ("complete, authentic", 1)


def test_a_restore_in_another_checkout_writes_to_no_shared_store(monkeypatch):
    store = Path("disk").absolute()
    first = create_project(f"BACKUP_STORE={store}")
    add_and_back_up("second@example.com")
    before = sorted(store.rglob("*"))
    Path("laptop").mkdir()
    shutil.copy(".env", "laptop")
    monkeypatch.chdir("laptop")

    assert by_command(first)

    assert members() == 1
    assert sorted(store.rglob("*")) == before


@pytest.mark.parametrize(
    ("command", "code"), [(("restore", "--yes"), 0), (("status",), 1), (("doctor", "backups"), 1), (("backup",), 4)]
)
def test_a_silent_store_costs_one_probe(command, code, monkeypatch):
    create_project()
    monkeypatch.setattr(stores, "PROBE_SECONDS", 3.0)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        bucket = f"BACKUP_S3_BUCKET=shop\nBACKUP_S3_ENDPOINT=http://127.0.0.1:{silent.getsockname()[1]}"
        keys = "BACKUP_S3_ACCESS_KEY=test\nBACKUP_S3_SECRET_KEY=test"
        with Path(".env").open("a") as settings:
            settings.write(f"BACKUP_STORE=disk,s3://shop/{command[0]}\n{bucket}\n{keys}\n")

        assert "did not respond" in run(*command, code=code).output

        silent.settimeout(60)
        first, _ = silent.accept()
        silent.setblocking(False)
        with first, pytest.raises(BlockingIOError):
            silent.accept()
    assert members() == 1


@pytest.mark.parametrize("backups", [3, 20])
def test_commands_read_each_manifest_at_most_twice(backups, monkeypatch):
    create_project()
    for _ in range(backups - 1):
        run("backup")
    reads = Counter()
    get = LocalDirectory.get

    def counting(store, key):
        reads[key] += key.startswith("manifests/")
        return get(store, key)

    monkeypatch.setattr(LocalDirectory, "get", counting)
    for command in (("status",), ("doctor",), ("backups",), ("restore", "--dry-run")):
        reads.clear()
        run(*command)
        assert 0 < max(reads.values()) <= 2, (command, reads)


class ThreeDaysLater(datetime):
    @classmethod
    def now(cls, tz=None):
        return datetime.now(tz) + timedelta(days=3)


def test_doctor_leaves_a_late_backup_to_the_schedule(monkeypatch):
    create_project()
    monkeypatch.setattr("matriarch.cli.standalone.doctor.datetime", ThreeDaysLater)
    assert "warn" in log_checks()

    with Path(".env").open("a") as settings:
        settings.write("BACKUP_SCHEDULE='0 2 * * 0'\n")
    assert log_checks() == ["pass"]


def log_checks():
    return [check["result"] for check in json_output("doctor", "backups")["checks"] if check["name"] == "logs"]
