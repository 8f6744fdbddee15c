"""Shared by the SQLite tests: a folder with a key and a store, and ways to fill and read databases."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import matriarch
from dev.clients.kubectl import wait
from matriarch.backup.sqlite.backup import BackupRequest, backup
from matriarch.backup.sqlite.restore import RestoreRequest, restore
from matriarch.jobs.result import RestoreResult
from matriarch.jobs.spec import RestoreTask
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory

SOURCE = str(Path(matriarch.__file__).parents[1])
NOTES = "CREATE TABLE note (id INTEGER PRIMARY KEY, body TEXT); INSERT INTO note (body) VALUES ('first'), ('second');"


def execute(path: Path, script: str) -> None:
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.executescript(script)


def query(path: Path, sql: str) -> list[Any]:
    """Return the first column. Python's own SQLite reads the file, independently of the product's."""
    with contextlib.closing(sqlite3.connect(path)) as connection:
        return [row[0] for row in connection.execute(sql)]


@contextlib.contextmanager
def application_process(path: Path, script: str, then: str = "time.sleep(600)") -> Iterator[subprocess.Popen[str]]:
    """Run `script` in another process that keeps its connection, runs the code `then`, and is killed at the end."""
    code = (
        "import sqlite3, sys, time\n"
        "db = sqlite3.connect(sys.argv[1], isolation_level=None, timeout=5)\n"
        f"db.executescript(sys.argv[2])\nprint('ready', flush=True)\n{then}"
    )
    with subprocess.Popen([sys.executable, "-c", code, path, script], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "ready\n"
            yield process
        finally:
            process.kill()


def crash_after(path: Path, script: str) -> None:
    with application_process(path, script):
        pass


class Project:
    """A developer's folder with `dev.db`, a key file and a local store."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.database = folder / "dev.db"
        self.key_file = folder / "key"
        self.temporary = folder / "tmp"
        self.key_file.write_text(secrets.token_hex(32))
        self.key = Kek.read(self.key_file)
        self.temporary.mkdir()
        (folder / "store").mkdir()
        self.store = LocalDirectory(LocalStore(path=str(folder / "store")))
        self.store_options = ["--store", "store"]
        self.environment = {"PATH": os.defpath, "PYTHONPATH": SOURCE, "TMPDIR": str(self.temporary)}
        self.environment["XDG_DATA_HOME"] = os.environ.get("XDG_DATA_HOME", str(folder / "data"))

    def backup(self, path: Path | None = None, **options: Any) -> OpenedManifest:
        options = {"key": self.key, "scratch": self.temporary, **options}
        return backup(BackupRequest(store=self.store, path=path or self.database, **options))

    def restore(self, path: Path | None = None, **options: Any) -> RestoreResult:
        task = RestoreTask(**{"backup": "latest", "mode": "in-place", "restore_id": "r", "keep_old": True, **options})
        return restore(RestoreRequest(store=self.store, path=path or self.database, keys=(self.key,), task=task))

    def files(self) -> list[str]:
        """Return the database's files, including hidden and temporary ones."""
        return sorted(p.name for p in (*self.folder.iterdir(), *self.temporary.iterdir()) if "dev.db" in p.name)

    def run(self, *arguments: str, key: bool = True) -> subprocess.CompletedProcess[str]:
        options = [*self.store_options, *(["--key-file", str(self.key_file)] if key else [])]
        result = subprocess.run(
            [sys.executable, "-m", "matriarch.cli.main", *arguments, *options],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert "Traceback" not in result.stderr, result.stderr
        return result

    def json(self, *arguments: str) -> Any:
        result = self.run(*arguments, "-o", "json")
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout)


def exercise_every_command(project: Project) -> None:
    """Take the project's store through a database's whole life."""
    url = "file:./dev.db?connection_limit=1"
    # Random bytes do not compress, so the upload to a bucket has several parts.
    execute(project.database, f"{NOTES} CREATE TABLE ballast AS SELECT randomblob(12000000) AS b;")
    backups = [project.json("backup", "--url", url)]
    execute(project.database, "DROP TABLE ballast; VACUUM; INSERT INTO note (body) VALUES ('third')")
    backups += [project.json("backup", "--url", url) for _ in range(2)]
    assert backups[0]["name"].endswith(".db.gz.enc")
    assert [(b["id"], b["engine"]) for b in project.json("backups")["backups"]] == [
        (b["id"], "sqlite") for b in reversed(backups)
    ]
    assert project.json("verify")["whole"]
    assert project.json("verify", "--url", url)["differences"] == {}
    assert project.json("drill", "--query", "SELECT count(*) = 3 FROM note")["queries"] == 1

    new_key = project.folder / "new-key"
    new_key.write_text(secrets.token_hex(32))
    assert len(project.json("keys", "rotate", "--new-key", str(new_key))["opened"]) == 3
    project.key_file = new_key
    assert project.run("keys", "list", key=False).stdout.count(Kek.read(new_key).id) >= 3

    restored = project.json("restore", "--to", url, "--backup", backups[0]["name"], "--yes")
    assert query(project.database, "SELECT body FROM note") == ["first", "second"]
    assert query(Path(restored["kept"][0]), "SELECT count(*) FROM note") == [3]

    assert project.json("expire")["deleted"] == []
    assert project.json("expire", "--keep-count", "2")["deleted"] == [backups[0]["name"]]
    assert project.json("delete-backup", backups[1]["id"], "--yes")["deleted"] == [backups[1]["name"]]
    assert "[LastGoodBackup]" in project.run("delete-backup", "latest", "--yes").stderr
    assert [b["id"] for b in project.json("backups")["backups"]] == [backups[2]["id"]]
    assert list(project.temporary.iterdir()) == []


def exercise_continuous_backup(project: Project) -> None:
    """After `exercise_every_command`: store changes, some in several parts, restore them, and let them expire."""
    url = "file:dev.db"
    options = ["--url", url, "--port", "0", "--key-file", str(project.key_file), *project.store_options]
    command = [sys.executable, "-m", "matriarch.cli.main", "serve", "--continuous", *options]
    variables = project.environment | {"BACKUP_SCHEDULE": "off", "XDG_STATE_HOME": str(project.folder / "state")}
    base = project.json("backup", "--url", url)
    execute(project.database, "UPDATE ballast SET b = randomblob(12000000)")
    with subprocess.Popen(command, cwd=project.folder, env=variables) as serve:
        try:
            wait("the chain", lambda: project.run("verify", "--recovery").returncode == 0, timeout=120)
            execute(project.database, "PRAGMA busy_timeout = 30000; INSERT INTO note (body) VALUES ('last')")
        finally:
            serve.terminate()  # It stores the last commit first.
    project.json("restore", "--to", "file:newest.db")
    for sql in ("SELECT body FROM note", "SELECT b FROM ballast"):
        assert query(project.folder / "newest.db", sql) == query(project.database, sql)
    project.json("backup", "--url", url)
    assert base["name"] in project.json("expire", "--keep-count", "1")["deleted"]
    assert "chains" not in project.json("verify")
