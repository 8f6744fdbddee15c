"""The current code continues with 0.3.0-second's topologies, audit schema and monitor history.

No command opens these outside Kubernetes, so the tests call the code that the controller and the monitor run.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import asyncpg
import pytest

from matriarch.controller.database import apply
from matriarch.insights.history import HistoryStore
from tests.compat.postgres import Server
from tests.compat.recorded_members import RECORDED, resume, state
from tests.postgres.databases.server import Managed
from tests.topology.conftest import pg_rootfs, pg_template, servers
from tests.topology.fdw import cluster as sharded
from tests.topology.pglogical import helpers as writers
from tests.topology.servers import Servers

__all__ = ["pg_rootfs", "pg_template", "servers", "state"]


async def test_sharded_cluster_finishes_its_rebalance_and_takes_a_migration(servers: Servers, state: Path) -> None:
    await resume(servers, state, "fdw")
    assert servers.journal.operation.type == "rebalance"

    outcome = await servers.settle()
    await sharded.migrate(servers, "ALTER TABLE accounts ADD note text DEFAULT 'new'")

    assert [outcome.members[shard].buckets for shard in ("s1", "s2")] == [1, 1]
    rows = await servers.sql("co", "SELECT id, total, note FROM accounts ORDER BY id", as_owner=True)
    assert list(map(tuple, rows)) == [(number, number, "new") for number in range(60)]
    moved = (await sharded.accounts_on(servers, "s2"))[0]
    await servers.sql("co", "INSERT INTO entries VALUES ($1, 7)", moved, as_owner=True)
    assert await servers.value("co", "SELECT number FROM entries WHERE account = $1", moved, as_owner=True) == 7


async def test_writers_catch_up_and_take_a_migration(servers: Servers, state: Path) -> None:
    await resume(servers, state, "pglogical")

    await servers.settle()
    await writers.migrate(servers, *RECORDED["pglogical"]["migrations"], "ALTER TABLE events ADD note text")
    for name in ("w1", "w2"):
        await servers.sql(name, "INSERT INTO events (token, note) VALUES ($1, 'x')", f"new {name}", as_owner=True)

    rows = await writers.rows(servers, "SELECT token, note FROM events ORDER BY token")
    assert rows == [("new w1", "x"), ("new w2", "x"), ("old w1", None), ("old w2", None), ("pending", None)]


def test_audit_log_and_policies_are_kept(state: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply, "TIME_BUDGET", 600)  # one pass, even on a busy machine
    with Server(state / "audited").create().running() as server:
        server.sql((state / "audited.sql").read_text(), "postgres")
        database = Managed(server, "notes")

        database.apply(**RECORDED["audit"]["spec"])  # This fails if initSql runs again.

        assert database.sql("SET app.user_id = b", "UPDATE note SET token = 'new' RETURNING id") == [(2,)]
        query = "SELECT id, user_id, action, table_name, record_id, new_values ->> 'token' FROM audit.audit_log"
        assert sorted(database.sql(query)) == [
            (1, "a", "INSERT", "note", "1", "[redacted]"),
            (2, "b", "INSERT", "note", "2", "[redacted]"),
            (3, "b", "UPDATE", "note", "2", "[redacted]"),
        ]
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            database.sql("DELETE FROM audit.audit_log")

        database.sql("SET app.user_id = b", "ALTER TABLE note RENAME token TO key", "UPDATE note SET key = 'newer'")
        query = "SELECT new_values ->> 'key', new_values ->> 'tenant' FROM audit.audit_log WHERE id = 4"
        assert database.sql(query) == [("[redacted]", "b")]


@pytest.mark.parametrize("source", ["file", "peer"])
def test_monitor_history_is_read(state: Path, source: str) -> None:
    """During a rolling update, an instance also copies the history from peers that run the release."""
    now = RECORDED["history"]["time"]
    with closing(HistoryStore(state / "history.db" if source == "file" else None)) as store:
        if source == "peer":
            store.import_rows(RECORDED["history"]["batch"]["rows"])
        else:
            assert store.limits() == (97, 200_000_000)
            assert store.last_snapshot("orders-1").statements == {("app", "42"): (20, 5.0, 60, 80)}
        points = [(p.time, p.instance, p.connections, p.database_bytes) for p in store.metrics(3600, now).points]
        assert points == [(now - 60, "orders-1", 1, 1000), (now, "orders-1", 2, 2000)]
        assert store.statements(0) == {("app", "42"): (20, 5.0, 60, 80)}
        assert store.texts() == {("app", "42"): ("app", "SELECT * FROM note WHERE id = $1")}
        assert store.index_usage() == [("orders-1", now, {("app", "note_pkey"): (2, now - 60, now)})]
        assert list(store.sequences()["app", "note_id_seq"].values()) == [(2, 100)]
