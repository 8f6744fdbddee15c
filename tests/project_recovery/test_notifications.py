"""What a local webhook receives after the backups of a project."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.local import notification
from tests.project_recovery.support import serve_backup, with_shop, write_env_file
from tests.project_recovery.webhook import webhook
from tests.sqlite.support import NOTES, execute
from tests.unit.cli.project.support import KEY, json_output, run

__all__ = ["webhook"]


@pytest.fixture
def hook(clean_environment, webhook):
    webhook.settings = f"BACKUP_NOTIFY_URL={webhook.url}/{{status}}\nBACKUP_ENCRYPTION_KEY={KEY}"
    execute(Path("app.db"), NOTES)
    write_env_file("file:./app.db", webhook.settings)
    return webhook


def test_every_backup_is_reported_once(hook):
    run("init")
    name = json_output("backup")["name"]
    serve_backup()
    assert [message.path for message in hook.received] == ["/t0ken/0"] * 3
    assert hook.received[1].backupId == name


@pytest.mark.parametrize(
    ("settings", "code"),
    [
        ({"DATABASE_URL": "file:./missing.db"}, 3),
        ({"DATABASE_URL": "nonsense"}, 2),
        ({"BACKUP_ENCRYPTION_KEY": "short"}, 2),
        ({"BACKUP_STORE": "one," + "/".join(["unmounted"] * 250)}, 3),
    ],
    ids=["database", "url", "key", "second store"],
)
def test_a_failure_is_reported_with_its_cause(hook, settings, code):
    output = run("backup", code=code, BACKUP_NOTIFY_ON="failure", **settings).stderr
    (message,) = hook.received
    assert (message.path, message.ok, message.state) == ("/t0ken/1", False, "Failed")
    assert output.partition("error: ")[2][:20] in message.text


def test_a_stopped_server_is_reported(hook, new_server):
    server = with_shop(new_server())
    write_env_file(server.url("shop"), hook.settings)
    run("backup")
    server.stop()
    run("backup", code=4)
    assert [len(message.failedStores) for message in hook.received] == [0, 1]


def test_an_emptied_database_counts_as_a_failure(hook, monkeypatch):
    monkeypatch.setenv("BACKUP_NOTIFY_ON", "failure")
    run("backup")
    full = serve_backup().manifest.body.id
    execute(Path("app.db"), "DELETE FROM note")
    run("backup")
    serve_backup()
    assert [(message.ok, message.state) for message in hook.received] == [(False, "Complete")] * 2
    assert all(full in message.text for message in hook.received)


def test_a_test_takes_no_backup_and_keeps_the_template_of_the_user(hook):
    run("backup", "--test-notification", BACKUP_NOTIFY_ON="failure")
    run("backup", "--test-notification", BACKUP_NOTIFY_URL=hook.url + "?tpl=1&m={{.state}}")
    assert [message.headers["X-Message"] for message in hook.received if message.test] == ["{{.text}}", None]
    assert not Path(".matriarch").exists()


def test_a_broken_url_fails_the_test_but_not_the_backup(hook, monkeypatch):
    monkeypatch.setattr(notification, "PAUSES", (0,))
    hook.status = 404
    for output in (run("backup").stderr, run("backup", "--test-notification", code=4).stderr):
        assert "404" in output
        assert "t0ken" not in output
    assert "BACKUP_NOTIFY_URL" in run("backup", BACKUP_NOTIFY_URL="nonsense").stderr


@pytest.mark.parametrize(("answer", "code"), [(b"OK", 0), (b"OK (not found)", 4), (b"OK (rate limited)", 4)])
def test_a_ping_that_healthchecks_ignores_fails_the_test(hook, monkeypatch, answer, code):
    monkeypatch.setattr(notification, "PAUSES", (0,))
    hook.status = 200
    hook.answer = answer
    run("backup", "--test-notification", code=code)
    assert len(hook.received) == 1


def test_a_command_names_its_database_once(hook):
    run("init")
    for command in ("backup", "doctor", "status"):
        assert run(command).stderr.count("using the database") == 1, command


def test_another_database_does_not_satisfy_the_monitor(hook):
    run("init")
    execute(Path("other.db"), NOTES)
    run("backup", "--url", "file:./other.db", "--store", "other")
    run("backup", "--url", "file:./app.db")
    assert [Path(message.database).name for message in hook.received] == ["app.db"] * 2
