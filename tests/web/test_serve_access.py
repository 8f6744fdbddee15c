"""Who can call `matriarch serve`: its user, the holder of its token, and any other user of the machine."""

from __future__ import annotations

import json
import os
import pty
import re
import subprocess
import sys
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from dev.clients.kubectl import wait
from matriarch.backup.sqlite import backup as engine
from matriarch.cli.serve.token_file import read_token
from matriarch.common.errors import Refused
from matriarch.jobs.spec import BackupTask
from matriarch.repository import names
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from matriarch.serve.backups import ANONYMOUS
from matriarch.web.routes import BACKUPS, ROUTES
from tests.sqlite.support import NOTES, execute, query
from tests.support.serve import TOKEN, Client
from tests.web.support import KEY, serve_arguments, serving

URL = "file:./dev.db"
CREATE = {"action": "create"}
AUDIT = "/api/database/audit"
OPEN = {
    *("health", "migrations/status", "backup", "backup/{name}", "restore/{name}"),
    *(f"replication/{path}" for path in ("status", "health", "promote", "sync", "operations/{id}")),
}


@pytest.fixture(autouse=True)
def database(tmp_path):
    execute(tmp_path / "dev.db", NOTES)
    return tmp_path / "dev.db"


def command(folder, *words, **variables):
    """Return the arguments for `subprocess` that run another command as the user of `serve`."""
    return serve_arguments(folder, **variables) | {"args": [sys.executable, "-m", "matriarch.cli.main", *words]}


def open_routes(server):
    found = set()
    for route in ROUTES:
        status, _ = server.call(route.method, re.sub(r"{\w+}", "size", route.path), {} if route.bodies else None)
        if status != 401:
            found.add(route.path.removeprefix("/api/database/"))
    return found


@pytest.mark.parametrize("has_token", [False, True])
def test_only_the_listed_routes_are_open(tmp_path, database, has_token):
    with serving(tmp_path, URL, "--allow-restore", has_token=has_token) as server:
        for token in (None, "wrong", TOKEN[:-1], "None"):
            assert open_routes(server.with_token(token)) == OPEN
        script = server.with_token(None)
        assert script.refusal("POST", "/open", {})[0] == 401
        script.finish(CREATE)
        execute(database, "DROP TABLE note")
        script.finish({"action": "restore", "backupId": "latest"})
        assert query(database, "SELECT count(*) FROM note") == [2]
        if has_token:
            assert len(open_routes(server)) == len({route.path for route in ROUTES})


def test_the_dashboard_command_opens_serve_and_no_secret_is_exposed(tmp_path):
    browser = tmp_path / "browser"
    browser.write_text('#!/bin/sh\necho "$1" > opened\n')
    browser.chmod(0o700)
    with serving(tmp_path, URL) as server:
        arguments = command(tmp_path, "dashboard", "--url", "file:dev.db", BROWSER=str(browser))
        link = subprocess.check_output(**arguments, text=True, timeout=120).strip()
        origin, _, key = link.partition("/#/?key=")
        assert origin == f"http://localhost:{server.port}"
        assert server.with_token(key).get(AUDIT)["parts"]

        opened = (tmp_path / "opened").read_text().strip()
        stranger = server.with_token(None)
        with stranger.request("GET", opened.removeprefix(origin)) as first:
            assert origin + first.headers["Location"] == link
        with stranger.request("GET", opened.removeprefix(origin)) as second:
            assert second.status == 403
    for secret in (key, TOKEN):
        assert secret not in opened + server.log.read_text()
    (record,) = (path for path in tmp_path.rglob("*") if path.is_file() and key.encode() in path.read_bytes())
    assert record.stat().st_mode & 0o077 == 0
    assert TOKEN not in record.read_text()


def test_the_dashboard_command_finds_a_projects_service(tmp_path):
    (tmp_path / ".env").write_text(f"DATABASE_URL={URL}\n")
    subprocess.run(**command(tmp_path, "init"), check=True, timeout=120)
    (tmp_path / "src").mkdir()
    with serving(tmp_path, URL, has_token=False) as server:
        # The shell's folder and variables differ from those of the service.
        arguments = command(tmp_path / "src", "dashboard", "--no-browser")
        link = subprocess.check_output(**arguments, text=True, timeout=120).strip()
        origin, _, key = link.partition("/#/?key=")
        assert origin == f"http://localhost:{server.port}"
        assert server.with_token(key).get(AUDIT)["parts"]
        assert server.refusal("GET", AUDIT) == (401, "KeyRequired")


class OtherProgram(BaseHTTPRequestHandler):
    def do_POST(self):
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps({"proof": "guess", "link": "/"}).encode())


def test_the_dashboard_command_ignores_another_program_on_the_port_of_a_stopped_serve(tmp_path):
    with serving(tmp_path, URL) as server:
        pass
    with HTTPServer(("127.0.0.1", server.port), OtherProgram) as other:
        threading.Thread(target=other.handle_request, daemon=True).start()
        arguments = command(tmp_path, "dashboard", "--url", URL, "--no-browser")
        with subprocess.Popen(**arguments, stdout=subprocess.PIPE, text=True) as dashboard:
            try:
                port, key = re.search(r":(\d+)/#/\?key=(\S+)", dashboard.stdout.readline()).groups()
                assert int(port) != server.port
                assert Client(int(port), server.log, key).get(AUDIT)["parts"]
                assert open_routes(Client(int(port), server.log, None)) == set()
            finally:
                dashboard.terminate()


def test_a_terminal_gets_the_link(tmp_path):
    ours, theirs = pty.openpty()
    arguments = serve_arguments(tmp_path, "--url", URL, "--port", "0")
    with subprocess.Popen(**arguments, stderr=theirs) as process, os.fdopen(ours) as terminal:
        os.close(theirs)
        try:
            links = (re.search(r":(\d+)/#/\?key=([\w-]+)", line) for line in terminal)
            port, key = next(filter(None, links)).groups()
            assert Client(int(port), Path(os.devnull), key).get(AUDIT)["parts"]
        finally:
            process.terminate()
            process.wait(60)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("ending", ["", "\n", "\r\n", " \n\n"])
def test_a_token_file_is_read_as_editors_save_it(tmp_path, encoding, ending):
    (tmp_path / "token").write_bytes(f"aB3+/x_-9=={ending}".encode(encoding))
    assert read_token(tmp_path / "token") == "aB3+/x_-9=="


@pytest.mark.parametrize(
    "content", [None, "", "\ufeff\r\n", "hunter2\nhunter3\n", "hunter2 3", "hunter2\u212a", "hunter2" * 999]
)
def test_a_bad_token_file_is_refused_without_quoting_it(tmp_path, content):
    if content is not None:
        (tmp_path / "token").write_text(content)
    with pytest.raises(Refused) as refusal:
        read_token(tmp_path / "token")
    assert refusal.value.reason == "BadValue"
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize("schedule", ["off", "@daily"])
def test_backups_without_a_token_expire(tmp_path, database, monkeypatch, schedule):
    (tmp_path / "backups").mkdir()
    store = LocalDirectory(LocalStore(path=str(tmp_path / "backups")))
    key = Kek.parse(KEY.encode(), origin="test")
    for days, origin in ((40, None), (20, ANONYMOUS), (5, ANONYMOUS), (4, ANONYMOUS), (3, ANONYMOUS)):
        stamp = names.timestamp(datetime.now(UTC) - timedelta(days=days))
        task = BackupTask(resource=f"old-{days}", schedule=origin)
        with monkeypatch.context() as patch:
            patch.setattr(names, "timestamp", lambda _, stamp=stamp: stamp)
            engine.backup(engine.BackupRequest(store=store, path=database, key=key, task=task))

    with serving(tmp_path, URL, BACKUP_SCHEDULE=schedule, BACKUP_RETENTION_DAYS="10") as server:
        if schedule == "off":
            server.with_token(None).finish(CREATE)
        wait("the backup", lambda: "BackupComplete" in server.log.read_text(), timeout=120, show=server.log.read_text)
        _, *old = (backup["name"] for backup in server.get(BACKUPS)["backups"])
        assert old == ["old-3", "old-4", "old-5", "old-40"]
        server.finish(CREATE)
    listing = subprocess.check_output(**command(tmp_path, "backups", "--store", "backups", "-o", "json"), timeout=120)
    schedules = [backup["schedule"] for backup in json.loads(listing)["backups"]]
    assert schedules[:2] == [None, ANONYMOUS if schedule == "off" else "serve"]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to mount a small disk")
def test_backups_without_a_token_cannot_fill_the_disk(tmp_path, database):
    execute(database, "CREATE TABLE ballast AS SELECT randomblob(20000000) AS b")
    disk = tmp_path / "backups"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=220m", "tmpfs", disk], check=True, timeout=60)
    try:
        with serving(tmp_path, URL) as server:
            stranger = server.with_token(None)
            for number in range(6):
                last = stranger.finish(CREATE, Idempotency_Key=str(number))
            assert stranger.refusal("POST", BACKUPS, CREATE) == (401, "TooManyAnonymousBackups")
            assert stranger.finish(CREATE, Idempotency_Key="5")["name"] == last["name"]
            server.finish(CREATE)
            assert server.get(f"{BACKUPS}?action=health")["healthy"]
    finally:
        subprocess.run(["umount", disk], check=True, timeout=60)


def test_a_replaced_token_counts_without_a_restart(tmp_path):
    with serving(tmp_path, URL, "--public-url", "https://db.example.com") as server:
        colleague = server.with_token("second-token")
        (tmp_path / "serve.token").write_text("second-token\n")
        wait("the new token", lambda: colleague.call("GET", BACKUPS)[0] == 200, timeout=60)
        assert server.refusal("GET", BACKUPS) == (401, "TokenRequired")
        (tmp_path / "serve.token").unlink()
        wait("its withdrawal", lambda: colleague.call("GET", BACKUPS)[0] == 401, timeout=60)
        assert open_routes(server.with_token(None)) == set()

        # The user of the server still gets in.
        arguments = command(tmp_path, "dashboard", "--url", URL, "--no-browser")
        key = subprocess.check_output(**arguments, text=True, timeout=120).strip().partition("?key=")[2]
        assert server.with_token(key).get(AUDIT)["parts"]
