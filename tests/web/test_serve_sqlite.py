"""`matriarch serve` on a SQLite file, as a process that is called over HTTP."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from dev.clients.kubectl import wait
from matriarch.backup.sqlite import backup as engine
from matriarch.jobs.spec import BackupTask
from matriarch.repository import names
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from matriarch.web.routes import ACTIVITY, BACKUPS, MIGRATIONS, REPLICATION, ROUTES
from tests.sqlite.support import NOTES, application_process, execute, query
from tests.support.serve import TOKEN, Client
from tests.web.support import KEY, fuzz_api, serve_arguments, serving

URL = "file:./dev.db"
CREATE = {"action": "create"}
RESTORE = {"action": "restore", "backupId": "latest"}


@pytest.fixture
def database(tmp_path: Path) -> Path:
    execute(tmp_path / "dev.db", NOTES)
    return tmp_path / "dev.db"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    """A server with one backup and one pending migration, and without --allow-restore."""
    folder = tmp_path_factory.mktemp("serve")
    execute(folder / "dev.db", NOTES)
    migration = folder / "prisma/migrations/20260301000000_tags"
    migration.mkdir(parents=True)
    (migration / "migration.sql").write_text("CREATE TABLE tag (id INTEGER PRIMARY KEY);")
    with serving(folder, URL) as running:
        running.finish(CREATE)
        yield running


def test_a_lost_table_and_a_lost_file_are_restored(tmp_path: Path, database: Path) -> None:
    with serving(tmp_path, URL, "--allow-restore") as server:
        status, health = server.call("GET", f"{BACKUPS}?action=health")
        assert (status, health["conditions"][0]["reason"]) == (503, "NoBackup")
        backup = server.finish(CREATE)
        assert backup["encrypted"]
        assert server.get(f"{BACKUPS}?action=health")["lastSuccess"]["backupId"] == backup["backupId"]
        execute(database, "DROP TABLE note; CREATE TABLE later (n)")

        server.finish({**RESTORE, "target": "copy"})
        assert query(tmp_path / "copy.db", "SELECT body FROM note") == ["first", "second"]
        assert server.refusal("POST", BACKUPS, {**RESTORE, "target": "copy"}) == (409, "TargetExists")
        with application_process(database, "SELECT * FROM later"):
            server.finish(RESTORE, "Failed")
        assert query(database, "SELECT name FROM sqlite_schema") == ["later"]

        day, time = backup["backupId"].removeprefix("backup-").split("T")
        server.finish({**RESTORE, "backupId": f"backup-{day}-{time[:8].replace(':', '')}"})
        assert query(database, "SELECT count(*) FROM note") == [2]
        (replaced,) = (path for path in tmp_path.glob("dev*") if path != database)
        assert query(replaced, "SELECT name FROM sqlite_schema") == ["later"]
        after_rollback, restored = server.get(BACKUPS)["backups"]
        assert (after_rollback["verified"], restored["verified"]) == (False, True)

        database.unlink()
        wait("the loss", lambda: server.call("GET", "/api/database/health")[0] == 503 or None, timeout=30)
        server.finish(CREATE, "Failed")
        assert server.call("GET", f"{BACKUPS}?action=health")[1]["conditions"][0]["reason"] == "LastBackupFailed"
        assert server.call("POST", BACKUPS, RESTORE)[0] == 202  # as a recovery script does, without polling
        assert query(database, "SELECT count(*) FROM note") == [2]


def test_one_operation_runs_at_a_time_and_a_repeat_starts_none(tmp_path: Path, database: Path) -> None:
    with serving(tmp_path, URL, "--allow-restore") as server:
        server.finish(CREATE)
        with application_process(database, "BEGIN EXCLUSIVE"):  # the backup waits for this lock
            _, first = server.call("POST", BACKUPS, CREATE, Idempotency_Key="monday")
            assert server.refusal("POST", BACKUPS, CREATE) == (409, "OperationRunning")
            assert server.refusal("POST", BACKUPS, RESTORE) == (409, "OperationRunning")
            different_body = {**CREATE, "method": "logical"}
            assert server.refusal("POST", BACKUPS, different_body, Idempotency_Key="monday") == (422, "KeyReused")
        assert server.finish(CREATE, Idempotency_Key="monday")["name"] == first["name"]
        assert server.get(BACKUPS)["total"] == 2
    with serving(tmp_path, URL) as restarted:
        assert restarted.get(first["watch"])["state"] == "Complete"


@pytest.mark.parametrize("options", [(), ("--unencrypted",)])
def test_a_missed_run_is_made_up_and_only_scheduled_backups_expire(
    tmp_path: Path, database: Path, monkeypatch: pytest.MonkeyPatch, options: tuple[str, ...]
) -> None:
    (tmp_path / "backups").mkdir()
    store = LocalDirectory(LocalStore(path=str(tmp_path / "backups")))
    key = Kek.parse(KEY.encode(), origin="test")

    def old_backup(days: int, schedule: str | None) -> None:
        stamp = names.timestamp(datetime.now(UTC) - timedelta(days=days))
        task = BackupTask(resource=f"{schedule or 'manual'}-{days}", schedule=schedule, encryption=not options)
        with monkeypatch.context() as patch:
            patch.setattr(names, "timestamp", lambda _: stamp)
            engine.backup(engine.BackupRequest(store=store, path=database, key=None if options else key, task=task))

    for days, schedule in ((40, None), (20, "serve"), (5, "serve"), (4, "serve"), (3, "serve")):
        old_backup(days, schedule)
    with serving(tmp_path, URL, *options, BACKUP_SCHEDULE="@daily", BACKUP_RETENTION_DAYS="10") as server:

        def complete() -> Any:
            return "BackupComplete" in {e["reason"] for e in server.get("/api/database/events")["events"]} or None

        wait("the scheduled backup", complete, timeout=60, show=server.log.read_text)
        new, *old = (backup["name"] for backup in server.get(BACKUPS)["backups"])
        assert new.startswith("dev-scheduled-")
        assert old == ["serve-3", "serve-4", "serve-5", "manual-40"]
        assert server.get(f"{BACKUPS}?action=health")["nextRun"]["at"].endswith("T00:00:00Z")


def test_without_a_key_the_server_runs_but_takes_no_backup(tmp_path: Path, database: Path) -> None:
    with serving(tmp_path, URL, BACKUP_ENCRYPTION_KEY="") as server:
        assert server.refusal("POST", BACKUPS, CREATE) == (400, "KeyMissing")
        assert server.get("/api/database/health")["status"] == "degraded"
    with serving(tmp_path, URL, "--allow-restore", BACKUP_ENCRYPTION_KEY="", BACKUP_ENCRYPTION="false") as server:
        assert server.finish(CREATE)["encrypted"] is False
        server.finish(RESTORE)


def test_the_state_of_the_database_is_reported(server: Client) -> None:
    (cluster,) = server.get("/api/clusters")["clusters"]
    assert (cluster["name"], cluster["engine"], cluster["health"]) == ("dev", "sqlite", "healthy")
    assert server.get("/api/database/overview?namespace=local&cluster=dev")["storage"]["databaseBytes"] == 8192
    assert server.get(MIGRATIONS)["migrations"][0]["pending"] == ["20260301000000_tags"]
    assert server.get("/api/database/metrics")["points"][0]["databaseBytes"] == 8192
    assert server.get("/api/database/insights")["engine"] == "sqlite"
    assert "note" in {row[0] for row in server.get("/api/database/inspect/tables")["rows"]}
    assert not server.get("/api/database/permissions")["restore"]


def test_plain_sql_migrations_are_reported(tmp_path: Path, database: Path) -> None:
    (tmp_path / "sql").mkdir()
    (tmp_path / "sql/001_tags.sql").write_text("CREATE TABLE tag (id INTEGER PRIMARY KEY);")
    with serving(tmp_path, URL, "--migrations", "sql", "--tool", "sql", has_token=False) as server:
        assert server.get(MIGRATIONS)["migrations"][0]["pending"] == ["001_tags"]


@pytest.mark.parametrize(
    ("method", "path", "body", "headers", "expected"),
    [
        ("GET", BACKUPS, None, {"Host": "shop.example:3001"}, (403, "Forbidden")),
        ("GET", "/", None, {"Host": "localhost.shop.example"}, (403, "Forbidden")),
        ("POST", BACKUPS, CREATE, {"Origin": "https://shop.example"}, (403, "Forbidden")),
        ("POST", BACKUPS, CREATE, {"Origin": "http://localhost:3000"}, (403, "Forbidden")),
        ("POST", BACKUPS, CREATE, {"Origin": "null"}, (403, "Forbidden")),
        ("POST", BACKUPS, CREATE, {"Content_Type": "text/plain"}, (415, "UnsupportedMediaType")),
        ("POST", BACKUPS, CREATE, {"Content_Encoding": "gzip"}, (400, "BadRequest")),
        ("POST", BACKUPS, RESTORE, {}, (403, "RestoreDisabled")),
        ("POST", f"{ACTIVITY}/cancel", {"id": "7-a"}, {}, (403, "CancelDisabled")),
        ("POST", f"{ACTIVITY}/cancel", {"id": "7"}, {}, (400, "BadRequest")),
        ("GET", ACTIVITY, None, {}, (400, "UnsupportedByEngine")),
        ("POST", BACKUPS, {**CREATE, "method": "physical"}, {}, (400, "Unsupported")),
        ("POST", BACKUPS, {**CREATE, "format": "directory"}, {}, (400, "Unsupported")),
        ("POST", BACKUPS, " " * 70_000, {}, (413, "RequestEntityTooLarge")),
        ("GET", f"{BACKUPS}?cluster=other", None, {}, (404, "NotFound")),
        ("GET", f"{REPLICATION}/status", None, {}, (400, "UnsupportedByEngine")),
        ("POST", f"{REPLICATION}/sync", {"nodeId": "slave-1"}, {}, (400, "UnsupportedByEngine")),
    ],
    ids=lambda value: str(value)[:40],
)
def test_refusals(server: Client, method: str, path: str, body: object, headers: Any, expected: Any) -> None:
    assert server.refusal(method, path, body, **headers) == expected


def test_the_own_origin_is_accepted(server: Client) -> None:
    assert server.call("GET", BACKUPS, Origin=f"http://localhost:{server.port}")[0] == 200


def test_an_unknown_path_lists_the_known_ones(server: Client) -> None:
    status, problem = server.call("GET", "/api/database/backups")
    assert status == 404
    assert all(route.path in problem["message"] for route in ROUTES)


def test_it_listens_only_on_loopback(server: Client) -> None:
    sockets = subprocess.run(["ss", "-Hltn", f"sport = :{server.port}"], capture_output=True, text=True, check=True)
    addresses = {line.split()[3].rpartition(":")[0] for line in sockets.stdout.splitlines()}
    assert addresses - {"[::1]"} == {"127.0.0.1"}


@pytest.mark.parametrize(
    ("options", "variables", "reason"),
    [
        ((), {}, "PortUnavailable"),
        ((), {"BACKUP_SCHEDULE": "nightly"}, "BadValue"),
        ((), {"BACKUP_SCHEDULE": "0 0 31 2 *"}, "BadValue"),
        (("--migrations", "nowhere"), {}, "BadSpec"),
        (("--url", "mysql://localhost/shop"), {}, "BadSpec"),
    ],
)
def test_a_bad_start_is_explained(server: Client, tmp_path: Path, options: Any, variables: Any, reason: str) -> None:
    arguments = serve_arguments(tmp_path, "--url", URL, "--port", str(server.port), *options, **variables)
    result = subprocess.run(**arguments, capture_output=True, text=True, check=False, timeout=60)
    assert result.returncode != 0
    assert result.stderr.endswith(f"[{reason}]\n"), result.stderr


def test_schemathesis_finds_no_fault(server: Client) -> None:
    fuzz_api(f"http://127.0.0.1:{server.port}", "--header", f"Authorization: Bearer {TOKEN}")
