"""`matriarch serve` on a real PostgreSQL server."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from dev.clients.kubectl import wait
from matriarch.web.routes import BACKUPS, OPEN_ON_LOOPBACK, REPLICATION
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.conftest import short_folder, target, target_server, tools
from tests.postgres.conftest import pg_rootfs
from tests.web.support import serve_arguments, serving

__all__ = ["pg_rootfs", "short_folder", "target", "target_server", "tools"]

RESTORE = {"action": "restore", "backupId": "latest"}


def test_a_lost_table_and_a_lost_database_are_restored(target: Postgres, tmp_path: Path) -> None:
    target.sql("CREATE DATABASE my_shop")
    target.sql("CREATE TABLE t AS SELECT 1 AS n", database="my_shop")
    with serving(tmp_path, target.url("my_shop"), "--allow-restore") as server:
        backup = server.finish({"action": "create"})
        health = server.get("/api/database/health")
        assert (health["cluster"], health["engine"], health["status"]) == ("my-shop", "postgresql", "healthy")
        assert server.get("/api/database/insights")["hasQueryText"]
        assert server.get("/api/database/metrics")["points"][0]["maxConnections"] > 0
        server.finish({**RESTORE, "target": "copy"})
        assert target.sql("SELECT n FROM t", database="copy") == [(1,)]
        for taken in ("copy", "postgres"):
            assert server.refusal("POST", BACKUPS, {**RESTORE, "target": taken}) == (409, "TargetExists")
        for invalid in ({}, {"time": "2027-01-01 10:00"}, {"time": 5}, {"to": "latest", "xid": "7"}):
            assert server.refusal("POST", BACKUPS, {**RESTORE, "recoveryTarget": invalid}) == (400, "BadRequest")
        assert server.refusal("POST", f"{REPLICATION}/promote", {"nodeId": "slave-1"}) == (400, "Unsupported")

        target.sql("DROP TABLE t", database="my_shop")
        server.finish({**RESTORE, "backupId": backup["backupId"]})
        assert target.sql("SELECT n FROM t", database="my_shop") == [(1,)]
        assert any(name.startswith("my_shop_before_") for name in target.databases())

        target.sql("DROP DATABASE my_shop WITH (FORCE)")
        wait("the loss", lambda: server.call("GET", "/api/database/health")[0] == 503 or None, timeout=30)
        server.finish({**RESTORE, "target": "second-copy"})
        (copy, _) = sorted(server.get("/api/database/recovery")["copies"], key=lambda copy: copy["name"])
        assert copy["tables"] == [{"name": "t", "rows": 1}]
        server.finish(RESTORE)
        assert target.sql("SELECT n FROM t", database="my_shop") == [(1,)]


def test_replicas_are_reported_also_to_an_ordinary_role(target: Postgres, short_folder: Path, tmp_path: Path) -> None:
    target.sql("CREATE ROLE shop LOGIN")
    replica = target.clone(short_folder / "replica")
    try:
        streaming = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming' AND replay_lsn IS NOT NULL"
        wait("the stream", lambda: target.sql(streaming) or None, timeout=30)
        for user, knows_lag in (("postgres", True), ("shop", False)):
            with serving(tmp_path, target.url(user=user)) as server:
                primary, second = server.get(f"{REPLICATION}/status")["nodes"]
                assert (second["role"], second["nodeId"], second["upstream"]) == ("replica", "slave-1", primary["name"])
                assert (second["lagBytes"] is not None) == knows_lag
                assert server.get(f"{REPLICATION}/health")["readyReplicas"] == 1
    finally:
        replica.stop()


def test_the_open_routes_do_not_name_a_guessable_password(target: Postgres, tmp_path: Path) -> None:
    target.sql("CREATE ROLE admin2 LOGIN SUPERUSER PASSWORD 'admin2'")
    try:
        with serving(tmp_path, target.url()) as server:
            maintain = ["maintain", "--url", target.url(), "--task", "security-audit"]
            arguments = serve_arguments(tmp_path) | {"args": [sys.executable, "-m", "matriarch.cli.main", *maintain]}
            subprocess.run(**arguments, check=False, timeout=120)
            stranger = server.with_token(None)
            for path in ("/api/database/audit", "/api/database/maintenance"):
                assert "admin2" in str(server.get(path))
                assert stranger.refusal("GET", path) == (401, "TokenRequired")
            for path in (*OPEN_ON_LOOPBACK, f"{BACKUPS}?action=health"):
                assert "admin2" not in str(stranger.call("GET", path))
    finally:
        target.sql("DROP ROLE admin2")
