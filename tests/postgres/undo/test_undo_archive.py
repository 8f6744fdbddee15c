"""Undo across timelines and ID wraparound, on other servers, and with archives that do not fit."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from datetime import UTC, datetime

import pytest

from dev.containers import rootfs
from matriarch.backup.postgresql.recovery import restore
from matriarch.common.errors import Refused
from matriarch.undo import run
from tests.postgres.backup.bed import in_loop
from tests.postgres.undo.archived_site import Site

pytestmark = pytest.mark.timeout(300)

NUMBERS = "CREATE TABLE t (id int PRIMARY KEY, a int, b int); INSERT INTO t SELECT generate_series(1, 100), 0"


def promote(site, standby=None):
    """Crash the primary, and continue on a new timeline from its own data or from a stopped standby's."""
    data = site.postgres.folder / "data"
    site.postgres.stop(signal.SIGQUIT)
    if standby is not None:
        site.archiver.stop()
        shutil.rmtree(data)
        standby.rename(data)
        site.archiver.start()
    (data / "standby.signal").touch()
    site.postgres.start().sql("SELECT pg_promote()")


def test_timeline_switches_before_and_after_the_mistake(place):
    with Site(place).running() as site:
        site.create(NUMBERS)
        since = datetime.now(UTC)
        site.postgres.sql("ALTER SYSTEM SET max_connections = 150")
        site.postgres.stop()
        shutil.copytree(site.postgres.folder / "data", place / "lagging")
        site.postgres.start()
        abandoned = site.commit("DELETE FROM t")
        site.backup()
        site.switch_wal()
        promote(site, place / "lagging")
        xid = site.commit("UPDATE t SET a = 1 WHERE id <= 50")
        assert xid == abandoned
        promote(site)
        site.commit("UPDATE t SET a = 2 WHERE id = 100")

        assert [transaction.rows for transaction in site.transactions(since)] == [50, 1]
        span = run.Span(since, datetime.now(UTC), ("t",), ("a",), database="app")
        assert site.undo(span, apply=False).reverted == 51
        assert site.undo(xid).reverted == 50
        assert site.sql("SELECT count(*), sum(a) FROM t") == [(100, 2)]


def test_long_ids_long_records_gaps_and_another_clusters_store(place, shared_site):
    site = Site(place)
    subprocess.run(["pg_resetwal", "--epoch=3", site.postgres.folder / "data"], check=True, capture_output=True)
    with site.running():
        early = site.commit(NUMBERS)
        site.backup()
        since = datetime.now(UTC)
        xid = site.commit("""DELETE FROM t WHERE id <= 10;
                             SELECT pg_logical_emit_message(true, '', repeat('x', 40000000));
                             DELETE FROM t WHERE id <= 20""")
        assert [(transaction.id, transaction.rows) for transaction in site.transactions(since)] == [(xid, 20)]
        edited = site.commit("UPDATE t SET b = 1 WHERE id = 50")
        site.switch_wal()
        site.commit("UPDATE t SET a = 1")
        lost = site.switch_wal()
        site.postgres.sql("CHECKPOINT")
        late = site.commit("DELETE FROM t WHERE id = 100")
        next(site.store.rglob(f"{lost}.*")).unlink()

        span = run.Span(since, datetime.now(UTC), ("t",), database="app")
        for call in (
            lambda: site.undo(span),
            lambda: site.undo(late),
            lambda: site.undo(late - 1),
            lambda: site.transactions(since),
        ):
            with pytest.raises(Refused, match=lost) as refusal:
                call()
            assert refusal.value.reason == "WalMissing"
        with pytest.raises(Refused) as refusal:
            site.undo(early)
        assert refusal.value.reason == "TargetTooEarly"
        with pytest.raises(Refused, match="another cluster"):
            in_loop(run.list_transactions(shared_site.postgres.server(), site.source, run.ListRequest(since)))
        assert site.undo(edited).outcome == "Conflicts"  # The gap hides whether another row has taken the key.
        result = site.undo(xid - (3 << 32))
        assert (result.transaction, result.reverted) == (xid, 20)


def test_unrelated_tables_are_restored_only_if_replay_needs_them(place, monkeypatch):
    original = restore.restore
    restored = []

    def observe(request):
        original(request)
        restored.append(any((request.directory / path).read_bytes()))

    monkeypatch.setattr(restore, "restore", observe)
    with Site(place, "full_page_writes = on").running() as site:
        site.create(f"""{NUMBERS}; CREATE TABLE other AS SELECT g AS id, ARRAY[g] AS a FROM generate_series(1, 3000) g;
                        CREATE INDEX ON other (id); CREATE INDEX ON other USING gin (a);
                        CREATE TABLE idle WITH (autovacuum_enabled = off) AS SELECT 1""")
        ((path,),) = site.sql("SELECT pg_relation_filepath('other')")
        site.sql("UPDATE other SET id = -id WHERE id < 500", "DELETE FROM other WHERE id > 2000", "VACUUM other")
        assert (site.undo(site.commit("DELETE FROM t")).reverted, restored) == (100, [False])

        for value in ("off", "on"):
            site.postgres.sql(f"ALTER SYSTEM SET full_page_writes = {value}")
            site.postgres.stop()
            site.postgres.start()
            site.commit("DELETE FROM idle")
        assert (site.undo(site.commit("DELETE FROM t")).reverted, restored) == (100, [False, False, True])


def test_hypertables_are_refused_but_tables_beside_them_are_not(place):
    settings = ("shared_preload_libraries = 'timescaledb,pgaudit'", "timescaledb.telemetry_level = off")
    with Site(place, *settings).running() as site:
        site.sql("CREATE EXTENSION timescaledb", "CREATE EXTENSION pgaudit", user="postgres")
        site.create(f"""{NUMBERS}; CREATE TABLE metrics (n int PRIMARY KEY, t int REFERENCES t);
                        SELECT create_hypertable('metrics', by_range('n', 10)); INSERT INTO metrics VALUES (1)""")
        with pytest.raises(Refused, match=r"public\.metrics"):
            site.undo(site.commit("DELETE FROM metrics"))
        xid = site.commit("INSERT INTO t VALUES (101), (102)")
        site.commit("INSERT INTO metrics VALUES (2, 101)")
        assert site.undo(xid, skip_conflicts=True).reverted == 1
        assert site.conflicts() == {"t 101 StillReferenced"}


@pytest.mark.timeout(1200)
def test_on_postgresql_18():
    """The tests' version is fixed when they are imported, so this needs a process of its own."""
    rootfs.ensure("18")  # The first build takes longer than the inner tests' timeout.
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "tests/postgres/undo"]
    command += ["-k", "every_kind_of_table or each_conflict or only_the_audit_trail"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    result = subprocess.run(
        command, env=environment | {"TEST_POSTGRES": "18"}, capture_output=True, text=True, check=False
    )
    assert "3 passed" in result.stdout, result.stdout[-4000:] + result.stderr
