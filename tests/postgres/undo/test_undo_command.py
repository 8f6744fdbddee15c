"""`matriarch undo --url --store`, as a user runs it."""

from __future__ import annotations

import json
from datetime import UTC, date, datetime

import pytest
from typer.testing import CliRunner

from matriarch.cli.main import build_app
from tests.postgres.drill.drillbed import ArchivingServer

pytestmark = pytest.mark.timeout(240)

INVOICES = """
    CREATE TABLE invoices (id int PRIMARY KEY, number text UNIQUE, created date);
    CREATE TABLE lines (id int PRIMARY KEY, invoice int REFERENCES invoices ON DELETE CASCADE);
    CREATE TABLE payments (id int PRIMARY KEY, invoice int REFERENCES invoices ON DELETE SET NULL);
    CREATE TABLE outbox (invoice int);
    INSERT INTO invoices VALUES (1, 'A', '2020-01-01'), (2, 'B', '2020-01-02'), (3, 'C', '2020-01-03');
    INSERT INTO lines VALUES (1, 1), (2, 2);
    INSERT INTO payments VALUES (1, 1);
    CREATE FUNCTION issued() RETURNS trigger LANGUAGE plpgsql AS
      $$BEGIN NEW.created := current_date; INSERT INTO outbox VALUES (NEW.id); RETURN NEW; END$$
"""


def matriarch(site, *arguments, code=0, user="postgres"):
    result = CliRunner().invoke(build_app(), [*site.arguments(user), *map(str, arguments)], catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result


@pytest.mark.core
def test_a_cascading_delete_is_listed_previewed_and_undone_once(site):
    site.create(INVOICES)
    since = datetime.now(UTC).isoformat()
    xid = site.commit("DELETE FROM invoices WHERE id IN (1, 2)")
    site.commit("""INSERT INTO invoices VALUES (4, 'B', '2020-02-01');
                   CREATE TRIGGER issued BEFORE INSERT ON invoices FOR EACH ROW EXECUTE FUNCTION issued()""")
    damaged = site.rows()

    (listed,) = json.loads(matriarch(site, "--since", since, "--limit", 1, "-o", "json").stdout)["transactions"]
    assert (listed["id"], listed["database"], listed["rows"], listed["partial"]) == (xid, "app", 5, False)
    preview = matriarch(site, "--transaction", xid)
    assert "2020-01-02" in preview.stdout
    assert "2020-01-02" not in preview.stderr
    stopped = json.loads(matriarch(site, "--transaction", xid, "--apply", "-o", "json", code=1).stdout)
    assert {(c["table"], c["kind"], c["rows"]) for c in stopped["conflicts"]} == {
        ("public.invoices", "ValueTaken", 1),
        ("public.lines", "DependsOnSkipped", 1),
    }
    assert site.rows() == damaged

    matriarch(site, "--transaction", xid, "--apply", "--skip-conflicts")
    assert site.sql("SELECT id, created FROM invoices WHERE id < 3") == [(1, date(2020, 1, 1))]
    assert site.sql("TABLE lines") == site.sql("TABLE payments") == [(1, 1)]
    assert site.sql("TABLE outbox") == []

    site.commit("DELETE FROM invoices WHERE id = 1")  # on purpose this time
    second_report = json.loads(
        matriarch(site, "--transaction", xid, "--apply", "--skip-conflicts", "-o", "json").stdout
    )
    assert second_report["outcome"] == "AlreadyUndone"
    assert site.rows() == damaged


def test_a_table_without_a_key_is_refused_or_left_out(site, tmp_path):
    site.create(INVOICES)
    before = site.rows()
    xid = site.commit("DELETE FROM lines; INSERT INTO outbox VALUES (1)")
    assert str(xid) in matriarch(site, "--since", "1m", "--limit", 500).stdout
    refused = matriarch(site, "--transaction", xid, "--apply", code=1).stderr
    assert all(word in refused for word in ("public.outbox", "restore --table", "CannotUndo"))
    matriarch(site, "--transaction", xid, "--apply", "--skip-table", "outbox", "--scratch", tmp_path)
    assert site.rows() == before | {"outbox": ["(1)"]}


def test_bad_requests_get_a_clear_error(site):
    assert "PermissionDenied" in matriarch(site, user="app", code=1).stderr
    assert "TimedOut" in matriarch(site, "--timeout", 0.001, code=4).stderr
    for arguments in (["--apply"], ["--since", "soon"], ["--transaction", 0], ["orders"], ["--namespace", "prod"]):
        matriarch(site, *arguments, code=2)
    with site.client() as execute:
        execute("BEGIN")
        xid = execute("SELECT txid_current()")
        assert "open" in matriarch(site, "--transaction", xid, code=3).stderr
        execute("ROLLBACK")
    assert "rolled back" in matriarch(site, "--transaction", xid, code=3).stderr
    matriarch(site, "--transaction", xid + 10_000, code=3)


def test_an_archive_in_s3(place, s3server):
    cluster = ArchivingServer(place, s3server, place / "credentials", "undo")
    try:
        cluster.postgres.sql("CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)")
        cluster.backup()
        ((xid,),) = cluster.postgres.sql("DELETE FROM t RETURNING txid_current()::text")
        command = ["undo", "--url", cluster.postgres.url(), "--store", "s3://backups/undo", "--transaction", xid]
        command += ["--endpoint", s3server.endpoint, "--key-file", str(cluster.archiver.folder / "keys/k"), "--apply"]
        login = {"AWS_ACCESS_KEY_ID": s3server.access_key, "AWS_SECRET_ACCESS_KEY": s3server.secret_key}
        runner = CliRunner(env=login | {"AWS_EC2_METADATA_DISABLED": "true"})
        result = runner.invoke(build_app(), command, catch_exceptions=False)
        assert cluster.postgres.sql("TABLE t") == [(1,)], result.output
    finally:
        cluster.stop()
