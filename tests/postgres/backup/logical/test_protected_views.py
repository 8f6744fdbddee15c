"""A materialized view over a table with row security is restored with exactly its rows."""

from __future__ import annotations

import pytest

from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.restore import restore
from matriarch.common.progress import ProgressTracker
from matriarch.jobs.spec import RestoreTask
from matriarch.repository.stores.local import LocalDirectory
from matriarch.sql.server import Server
from tests.postgres.backup.bed import KEY, ROLES, Postgres, in_loop, make_backup, restore_backup

ODD = '"one\n\'ténant"'
SCHEMA = (
    "CREATE TABLE note AS SELECT i, i % 2 AS tenant, repeat(md5(i::text), 9000) AS body FROM generate_series(1, 10) i",
    "CREATE MATERIALIZED VIEW totals AS SELECT tenant, count(*) FROM note GROUP BY 1",
    "CREATE UNIQUE INDEX ON totals (tenant)",
    "ALTER TABLE note ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
    "CREATE POLICY own ON note USING (tenant = current_setting('app.tenant', true)::int)",
    "SET app.tenant = 1",
    "CREATE VIEW notes AS TABLE note",
    f"CREATE MATERIALIZED VIEW {ODD} AS TABLE notes",
    "CREATE MATERIALIZED VIEW total AS SELECT sum(count) FROM totals",
    "CREATE MATERIALIZED VIEW unpopulated AS TABLE note WITH NO DATA",
)


@pytest.fixture
def server(target: Postgres) -> Postgres:
    target.sql(*ROLES[:5], "CREATE DATABASE app OWNER app")
    target.sql(*SCHEMA, database="app", user="app")
    return target


def contents(server: Postgres) -> list[object]:
    names = ("totals", ODD, "total", "pg_matviews")
    return [sorted(server.sql(f"TABLE {name}", database="app", user="app")) for name in names]


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_each_view_keeps_its_rows(server: Postgres, store: LocalDirectory, form: str) -> None:
    before = contents(server)
    tracker = ProgressTracker()
    make_backup(store, server, task={"form": form})
    restore_backup(store, server, mode="in-place", tracker=tracker)
    assert (contents(server), tracker.warnings) == (before, [])
    refresh = ("SET app.tenant = 0", "REFRESH MATERIALIZED VIEW CONCURRENTLY totals", "TABLE totals")
    assert server.sql(*refresh, database="app", user="app") == [(0, 5)]


def test_an_owner_restores_the_rest_with_a_warning(server: Postgres, store: LocalDirectory) -> None:
    make_backup(store, server)
    server.sql("DROP DATABASE app", "CREATE DATABASE app OWNER app")
    task = RestoreTask(backup="latest", mode="new", restore_id="r", amcheck=False)
    request = RestoreRequest(store=store, servers=[Server.from_url(server.url("app", "app"))], keys=(KEY,), task=task)
    assert in_loop(restore(request)).rows == 10
    assert any("rows of public.totals" in warning for warning in request.tracker.warnings)
