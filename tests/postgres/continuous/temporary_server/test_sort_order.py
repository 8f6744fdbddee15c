"""Restores and drills on a machine that sorts text differently than the server did."""

from __future__ import annotations

import pytest

from matriarch.backup.postgresql.continuous.folder import good_bases
from matriarch.common.errors import Corrupt
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth
from matriarch.repository import failed_checks
from tests.postgres.archive.archivebed import KEY

# The index is written in byte order, under a collation that then means another order and has no version.
_CUSTOMERS = """
    CREATE COLLATION site (locale = 'C');
    CREATE TABLE customer (name text COLLATE site PRIMARY KEY, points int DEFAULT 0);
    INSERT INTO customer SELECT CASE n % 2 WHEN 0 THEN 'a' ELSE 'Z' END || n FROM generate_series(1, 2000) n;
    CREATE TABLE original AS SELECT name COLLATE "C", points FROM customer;
    UPDATE pg_collation SET collprovider = 'i', colllocale = 'en', collcollate = NULL, collctype = NULL
    WHERE collname = 'site';
"""
_DIFFERENCES = """
    SELECT count(*) FROM original o FULL JOIN {} c ON c.name COLLATE "C" = o.name AND c.points = o.points
    WHERE o.name IS NULL OR c.name IS NULL
"""


@pytest.fixture
def project(new_server, new_project):
    server = new_server()
    server.sql(_CUSTOMERS)
    project = new_project(server)
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    serve.await_event("BackupComplete")
    project.await_archived(server.add_note(1))
    serve.stop()
    return project


@pytest.mark.parametrize("depth", [Depth.DRILL, Depth.HEAPALLINDEXED])
def test_a_plain_drill_passes_and_clears_a_mistaken_record(project, depth):
    (base,) = good_bases(project.store(), (KEY,), 1)
    failed_checks.record_failure(project.store(), base.manifest, depth, Corrupt("", reason=Reason.VERIFICATION_FAILED))
    assert not good_bases(project.store(), (KEY,), 1)

    assert project.run("drill")["backup_name"] == base.manifest.body.file

    assert good_bases(project.store(), (KEY,), 1) == [base]
    project.server.add_note(2)
    project.run("restore", "--to", project.server.url(database="copy"))
    assert project.server.notes("copy") == [1, 2]


def test_the_advised_command_clears_a_mistaken_record(project):
    (base,) = good_bases(project.store(), (KEY,), 1)
    failed_checks.record_failure(
        project.store(), base.manifest, Depth.DRILL, Corrupt("", reason=Reason.VERIFICATION_FAILED)
    )
    advice = project.attempt("doctor")
    command = (advice.stdout + advice.stderr).partition("`matriarch drill --backup ")[2].partition("`")[0]
    project.run("drill", "--backup", *command.split())
    assert good_bases(project.store(), (KEY,), 1) == [base]


def test_restores_and_undo_return_every_row(project):
    server = project.server
    before = server.now()
    project.serve()
    server.sql("UPDATE customer SET points = 1 WHERE name LIKE '%7'")

    project.run("restore", "--to", server.url(database="copy"), "--target-time", before)
    assert server.sql(_DIFFERENCES.format("customer"), database="copy") == ["0"]
    project.run("restore", "--table", "customer", "--into-schema", "old", "--target-time", before)
    assert server.sql(_DIFFERENCES.format("old.customer")) == ["0"]

    server.sql("REINDEX TABLE customer")  # On a real source, the index is in order.
    transactions = project.run("undo")["transactions"]
    (mistake,) = [entry for entry in transactions if any(table["updated"] for table in entry["tables"])]
    project.run(*mistake["undo_command"].split(" ")[1:], "--apply", "--yes")
    assert server.sql(_DIFFERENCES.format("customer")) == ["0"]
