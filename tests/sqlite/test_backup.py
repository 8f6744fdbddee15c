"""What a SQLite backup preserves, what it refuses, and which database may use a store."""

from __future__ import annotations

import contextlib
import gzip
import itertools
import sqlite3
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from matriarch.backup.postgresql import job_handlers
from matriarch.backup.sqlite.job_handlers import run_backup
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.jobs.backup_result import describe
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import BackupTask, JobSpec, VerifyTask
from matriarch.repository import catalog, expire, ownership, pipeline
from matriarch.repository.spec import ClusterIdentity, LocalStore, Retention, StoreSpec
from matriarch.sql.sqlite.check_request import requested_at
from tests.sqlite.support import NOTES, Project, application_process, crash_after, execute, query

pytestmark = pytest.mark.core

CLUSTER = ClusterIdentity(namespace="prod", name="notes", uid="uid-1")
SEVERAL_CHUNKS = "CREATE TABLE photo AS SELECT randomblob(5000000) AS noise, zeroblob(5000000) AS sky"


def round_trip(project: Project) -> Path:
    project.backup()
    project.restore(copy := project.folder / "copy.db")
    return copy


def test_rows_that_are_only_in_the_wal(project: Project) -> None:
    crash_after(
        project.database,
        """PRAGMA journal_mode = WAL; CREATE TABLE parcel (town TEXT); INSERT INTO parcel VALUES ('Aalborg');
        PRAGMA wal_checkpoint(TRUNCATE); INSERT INTO parcel VALUES ('Bergen'), ('Cork');""",
    )
    before = project.database.read_bytes()
    copy = round_trip(project)
    assert list(project.folder.glob("copy.db*")) == [copy]
    assert query(copy, "SELECT town FROM parcel") == ["Aalborg", "Bergen", "Cork"]
    assert project.database.read_bytes() == before


def test_full_text_index_still_finds_its_rows(project: Project) -> None:
    execute(
        project.database,
        """CREATE TABLE recipe (title TEXT PRIMARY KEY, steps TEXT);
        CREATE VIRTUAL TABLE recipe_words USING fts5(steps, content='recipe');
        CREATE VIRTUAL TABLE recipe_terms USING fts5vocab(recipe_words, 'row');
        INSERT INTO recipe VALUES ('porridge', 'stir the oats'), ('tea', 'boil the water'), ('toast', 'brown it');
        DELETE FROM recipe WHERE title = 'porridge';
        INSERT INTO recipe_words(recipe_words) VALUES ('rebuild');""",
    )
    copy = round_trip(project)
    assert query(copy, "SELECT title FROM recipe WHERE rowid IN (SELECT rowid FROM recipe_words('boil'))") == ["tea"]
    body = project.backup().body
    assert (body.tables, body.rows) == (1, 2)


def test_header_values(project: Project) -> None:
    header = {"page_size": 8192, "auto_vacuum": 2, "journal_mode": "wal", "user_version": 41, "application_id": 1296127}
    execute(project.database, "".join(f"PRAGMA {name} = {value};" for name, value in header.items()) + NOTES)
    copy = round_trip(project)
    assert project.files() == ["dev.db"]
    assert {name: query(copy, f"PRAGMA {name}")[0] for name in header} == header


def test_text_with_nul_and_invalid_utf8(project: Project) -> None:
    bodies = ["706C61696E", "6C656674007269676874", "636166E9", "095C0D0A5C2E", ""]
    inserts = "".join(f"INSERT INTO memo VALUES (CAST(x'{body}' AS TEXT));" for body in bodies)
    execute(project.database, f"CREATE TABLE memo (body TEXT NOT NULL); {inserts}")
    assert query(round_trip(project), "SELECT hex(body) FROM memo") == bodies
    assert project.json("verify", "--url", "file:dev.db")["differences"] == {}


@pytest.mark.parametrize("journal", ["WAL", "DELETE"])
def test_busy_writer_neither_starves_the_backup_nor_fails(project: Project, journal: str) -> None:
    fill = f"""PRAGMA journal_mode = {journal}; PRAGMA synchronous = OFF;
        CREATE TABLE payer AS SELECT 1000000 AS cents;
        CREATE TABLE ballast AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10000)
            SELECT randomblob(3900) AS b FROM n;
        CREATE TABLE payee AS SELECT 0 AS cents;"""
    pay = "BEGIN IMMEDIATE; UPDATE payer SET cents = cents - 1; UPDATE payee SET cents = cents + 1; COMMIT;"
    with application_process(
        project.database, fill + pay, f"while True: db.executescript({pay!r}); time.sleep(0.002)"
    ) as app:
        copy = round_trip(project)
        assert app.poll() is None  # "database is locked" would have ended it
        assert query(project.database, "SELECT cents FROM payee") > query(copy, "SELECT cents FROM payee")
    assert query(copy, "SELECT payer.cents + payee.cents FROM payer, payee") == [1000000]


def test_crashed_transaction_is_left_out(project: Project) -> None:
    spill = "PRAGMA cache_size = 1; BEGIN; UPDATE note SET body = randomblob(500000);"
    crash_after(project.database, NOTES + spill)
    assert "dev.db-journal" in project.files()
    assert query(round_trip(project), "SELECT body FROM note") == ["first", "second"]


def test_schema_that_needs_the_applications_own_code(project: Project) -> None:
    with contextlib.closing(sqlite3.connect(project.database)) as connection:
        connection.create_collation("backwards", lambda a, b: (a < b) - (a > b))
        connection.create_function("shout", 1, str.upper, deterministic=True)
        connection.executescript(
            """CREATE TABLE "a ""word" (text TEXT COLLATE backwards UNIQUE CHECK (shout(text) <> ''));
            CREATE INDEX loud ON "a ""word" (shout(text)); INSERT INTO "a ""word" VALUES ('x'), ('y');
            PRAGMA writable_schema = ON;
            INSERT INTO sqlite_master VALUES ('table', 'v', 'v', 0, 'CREATE VIRTUAL TABLE v USING vec0(e float[2])');"""
        )
    assert project.backup().body.rows == 2
    assert project.restore(project.folder / "copy.db").rows == 2
    assert project.run("drill").returncode == 0
    assert project.json("verify", "--url", "file:dev.db")["differences"] == {}


@pytest.mark.parametrize("offset", [0, 4096], ids=["header", "page"])
def test_damaged_database_is_not_stored(project: Project, offset: int) -> None:
    execute(project.database, NOTES)
    with project.database.open("r+b") as file:
        file.seek(offset)
        file.write(b"\xff" * 64)
    with pytest.raises(Corrupt) as caught:
        project.backup()
    assert caught.value.reason == Reason.DATABASE_CORRUPT
    assert {entry.key for entry in project.store.list("")} <= {"owner.json"}
    assert list(project.store.unfinished()) == []


async def test_backup_job_that_finds_damage_asks_the_pod_for_a_check(project: Project) -> None:
    execute(project.database, NOTES)
    store = StoreSpec(local=LocalStore(path=project.store.address))
    task = BackupTask(encryption=False)
    job = Job(JobSpec(task="backup", cluster=CLUSTER, store=store, backup=task, sqlite_file=str(project.database)))
    assert (await run_backup(job, task)).ok
    assert requested_at(project.database) is None
    with project.database.open("r+b") as file:
        file.seek(4096)
        file.write(b"\xff" * 64)
    with pytest.raises(Corrupt):
        await run_backup(job, task)
    assert requested_at(project.database) is not None


def test_file_that_ends_within_its_last_page_is_not_stored(project: Project) -> None:
    execute(project.database, "CREATE TABLE files AS SELECT randomblob(50000) AS content")
    project.database.write_bytes(project.database.read_bytes()[:-1500])
    with pytest.raises(Corrupt) as caught:
        project.backup()
    assert caught.value.reason == Reason.DATABASE_CORRUPT


def test_object_that_the_store_altered_is_no_backup(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    @contextlib.contextmanager
    def read(_: str) -> Iterator[Iterator[bytes]]:
        yield iter([b"something else"])

    execute(project.database, NOTES)
    monkeypatch.setattr(project.store, "read", read)
    with pytest.raises(Corrupt):
        project.backup()
    assert [entry.key for entry in project.store.list("")] == ["owner.json"]


@pytest.mark.parametrize("step", ["Copying", "Uploading", "Verifying"])
def test_plaintext_copy_never_has_a_name_and_cancelling_leaves_nothing(project: Project, step: str) -> None:
    stop = StopFlag()

    class Cancelling(ProgressTracker):
        def step(self, name: str, **totals: Any) -> None:
            assert list(project.temporary.iterdir()) == []
            if name == step:
                stop.set()

    execute(project.database, NOTES)
    with pytest.raises(Unavailable) as caught:
        project.backup(tracker=Cancelling(), stop=stop)
    assert caught.value.reason == Reason.CANCELLED
    assert {entry.key for entry in project.store.list("")} <= {"owner.json"}


def test_chunks_that_were_compressed_apart_are_one_plain_gzip_file(project: Project) -> None:
    execute(project.database, SEVERAL_CHUNKS)
    stored = project.store.get(project.backup(task=BackupTask(encryption=False)).body.object.path)
    assert stored is not None
    assert gzip.decompress(stored)[100:] == project.database.read_bytes()[100:]  # The header counts changes.


@pytest.mark.parametrize("error", [MemoryError, Unavailable], ids=["worker-fails", "cancelled"])
def test_interrupted_compression_leaves_no_object_and_no_thread(
    project: Project, monkeypatch: pytest.MonkeyPatch, error: type[Exception]
) -> None:
    stop = StopFlag()
    calls = itertools.count()
    deflate = pipeline._deflate_blocks

    def interrupt_second_chunk(chunk: bytes) -> bytes:
        if next(calls) == 1:
            if error is MemoryError:
                raise MemoryError
            stop.set()
        return deflate(chunk)

    execute(project.database, SEVERAL_CHUNKS)
    monkeypatch.setattr(pipeline, "_deflate_blocks", interrupt_second_chunk)
    threads = set(threading.enumerate())
    with pytest.raises(error):
        project.backup(stop=stop)
    assert set(threading.enumerate()) <= threads
    assert [entry.key for entry in project.store.list("")] == ["owner.json"]
    assert list(project.store.unfinished()) == []


def test_retry_of_a_named_backup_returns_the_same_backup(project: Project) -> None:
    execute(project.database, NOTES)
    task = BackupTask(name="backup-2026-01-15T02:00:00.000Z-abc123.sql.gz.enc", resource="nightly")
    first = project.backup(task=task, cluster=CLUSTER)
    assert project.backup(task=task, cluster=CLUSTER).manifest.sha256 == first.manifest.sha256
    result = describe(project.store, first)
    assert (result.name, result.rows) == ("backup-2026-01-15T02:00:00.000Z-abc123.db.gz.enc", 2)
    assert [database.name for database in result.databases] == ["dev.db"]
    assert b"note" not in first.manifest.raw.replace(b'"notes"', b"")


def refusal(project: Project, path: Path, **options: Any) -> str | None:
    try:
        project.backup(path, **options)
    except MatriarchError as error:
        return getattr(error, "reason", "")
    return None


def test_restored_recreated_and_moved_database_continues(project: Project) -> None:
    execute(project.database, NOTES)
    project.backup()
    project.restore()
    assert project.backup().body.warnings == ()
    project.database.unlink()
    execute(project.database, "CREATE TABLE other (a)")
    assert len(project.backup().body.warnings) == 1
    assert refusal(project, project.database.rename(project.folder / "moved.db")) is None


def test_another_database_needs_another_store(project: Project) -> None:
    twin = project.folder / "test.db"
    stranger = project.folder / "blog.db"
    for path, script in ((project.database, NOTES), (twin, NOTES), (stranger, "CREATE TABLE post (a)")):
        execute(path, script)
    project.backup()
    assert refusal(project, twin) == Reason.PREFIX_OWNED_BY_ANOTHER
    assert refusal(project, project.database, cluster=CLUSTER) == Reason.PREFIX_OWNED_BY_ANOTHER
    project.database.unlink()
    assert refusal(project, stranger) == Reason.PREFIX_OWNED_BY_ANOTHER
    assert refusal(project, stranger, same_database=True) is None
    assert refusal(project, stranger) is None
    with pytest.raises(Refused):
        ownership.claim(project.store, None, "7412345678901234567", "now")


def test_store_of_postgresql_is_refused(project: Project) -> None:
    execute(project.database, NOTES)
    ownership.claim(project.store, None, "7412345678901234567", "now")
    assert refusal(project, project.database, same_database=True) == Reason.PREFIX_OWNED_BY_ANOTHER


def test_only_the_owning_cluster_applies_retention(project: Project) -> None:
    execute(project.database, NOTES)
    backup_ids = [project.backup(cluster=CLUSTER).body.id for _ in range(2)]
    with pytest.raises(Refused) as caught:
        expire.retain(project.store, [project.key], Retention(count=1), None, "uid-2")
    assert caught.value.reason == Reason.PREFIX_OWNED_BY_ANOTHER
    store = StoreSpec(local=LocalStore(path=project.store.address))
    job = Job(JobSpec(task="retain", cluster=CLUSTER, store=store, retain=Retention(count=1)))
    job.keys = (project.key,)
    assert job_handlers.apply_retention(job, Retention(count=1)).deleted == (backup_ids[0],)
    assert [m.body.id for m in catalog.read_catalog(project.store).manifests] == backup_ids[1:]
    verified = job_handlers.verify_backup(job, VerifyTask()).backup
    assert verified is not None
    assert (verified.id, verified.rows) == (backup_ids[1], 2)
