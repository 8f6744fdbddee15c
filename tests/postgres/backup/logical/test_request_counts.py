"""Round trips decide how long a restore into a distant server takes."""

import subprocess

import pytest

from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.restore import restore
from matriarch.jobs.spec import RestoreTask
from matriarch.sql.server import Server
from tests.migrations.wide_database import create_tenant
from tests.postgres.backup.bed import KEY, in_loop, make_backup
from tests.postgres.backup.traffic import count_traffic

EMPTY_DATABASE = ("DROP DATABASE IF EXISTS wide WITH (FORCE)", "CREATE DATABASE wide OWNER app")


@pytest.mark.parametrize(("user", "mode"), [("postgres", "new"), ("app", "new"), ("app", "in-place")])
def test_restore_of_100_tables_needs_about_as_few_round_trips_as_pg_restore(target, store, user, mode):
    target.sql("CREATE ROLE app LOGIN", *EMPTY_DATABASE)
    script = "".join(create_tenant(tenant) for tenant in range(10))
    subprocess.run(["psql", "-Xq", "-c", script, target.url("wide", "app")], check=True)
    original = target.dump("wide")
    make_backup(store, target, servers=[target.server()])
    archive = subprocess.check_output(["pg_dump", "--format=custom", target.url("wide")])

    target.sql(*EMPTY_DATABASE)
    with count_traffic(target.folder) as baseline_traffic:
        subprocess.run(["pg_restore", "--dbname", baseline_traffic.url("wide", user)], input=archive, check=True)
    if mode == "new":
        target.sql(*EMPTY_DATABASE)
    with count_traffic(target.folder) as restore_traffic:
        task = RestoreTask(backup="latest", mode=mode, restore_id="r")
        server = Server.from_url(restore_traffic.url("postgres", user))
        result = in_loop(restore(RestoreRequest(store=store, servers=[server], keys=(KEY,), task=task)))

    print(f"round trips as {user}, {mode}: {restore_traffic.round_trips}; pg_restore: {baseline_traffic.round_trips}")
    assert (result.tables, result.rows, result.amcheck) == (100, 500, user == "postgres")
    assert target.dump("wide") == original
    assert result.tables < restore_traffic.round_trips <= 1.2 * baseline_traffic.round_trips
