"""Every surface gives one answer about a database outside Kubernetes, and a restore proves that answer.

`tests/e2e/health/` has the same test for clusters.
"""

from __future__ import annotations

import contextlib
import json
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path

import asyncpg
import pytest

from matriarch.backup.sqlite import backup as sqlite_backup
from matriarch.repository import completion
from tests.health.project import ROWS_PER_WRITE, Project, run_any
from tests.health.surfaces import Expected, faulty, problems_of, sound
from tests.unit.cli.project.support import KEY, in_home, run

OTHER_KEY = KEY[::-1]
BOTH = ("sqlite", "postgresql")
SQLITE = ("sqlite",)
POSTGRESQL = ("postgresql",)


class TwoDaysAhead(datetime):
    @classmethod
    def now(cls, tz=None):
        return datetime.now(tz) + timedelta(days=2)


@dataclass(frozen=True)
class State:
    produce: Callable[[Project], None]
    engines: tuple[str, ...]
    expected: Expected
    restores_first_backup: bool = False
    """The newest one is bad, and a restore never substitutes another."""
    is_restored_by_rest: bool = True
    """REST restores PostgreSQL only in place, which needs a running server, and the right to replace every table."""


def backed_up_and_written_to(project):
    project.init()
    project.back_up_more_rows()
    project.write()


def drilled(project):
    project.init()
    run("drill")


def in_a_folder_and_a_bucket(project):
    project.set(project.fixture("bucket"))
    project.init()


def unencrypted_by_choice(project):
    Path(".env").write_text(Path(".env").read_text().replace(f"BACKUP_ENCRYPTION_KEY={KEY}", "BACKUP_ENCRYPTION=false"))
    project.init()


def with_migration_history(project):
    project.init()
    project.add_migration("001_note.sql", "CREATE TABLE note (id integer PRIMARY KEY, body text);")
    run("migrate", "resolve", "--applied", "001_note")


def migration_pending(project):
    with_migration_history(project)
    project.add_migration("002_tag.sql", "CREATE TABLE tag (id integer);")


def backup_failed_once(project):
    backup_from_cron_failed(project)
    project.back_up_more_rows()


def only_another_application_is_backed_up(project):
    project.set(project.fixture("bucket") + "BACKUP_LOCAL=false")
    project.server.sql("CREATE DATABASE blog")
    project.server.sql("CREATE TABLE post AS SELECT 1 AS id", database="blog")
    settings = Path(".env").read_text()
    Path("blog").mkdir()
    with contextlib.chdir("blog"):
        Path(".env").write_text(f"{settings}DATABASE_URL={project.server.url('blog')}\n")
        run("backup")


def key_replaced(project):
    project.init()
    project.set(f"BACKUP_ENCRYPTION_KEY={OTHER_KEY}")


def key_replaced_and_backed_up(project):
    key_replaced(project)
    project.back_up_more_rows()


def store_emptied(project):
    project.init()
    shutil.rmtree(in_home("backups"))
    in_home("backups").mkdir()


def credentials_changed(project):
    project.set(project.fixture("bucket") + "BACKUP_LOCAL=false")
    project.init()
    project.set("BACKUP_S3_SECRET_KEY=revoked")


def one_of_two_stores_unreachable(project):
    in_a_folder_and_a_bucket(project)
    project.set("BACKUP_S3_ENDPOINT=http://127.0.0.1:1")


def newest_backup_deleted(project):
    project.init()
    project.data_of(project.back_up_more_rows()).unlink()


def drill_found_changed_bytes(project):
    project.init()
    data = project.data_of(project.back_up_more_rows())
    data.write_bytes(data.read_bytes()[:-40] + bytes(40))
    run("drill", code=1)


def database_emptied(project):
    project.init()
    project.sql("DELETE FROM note")
    project.written.clear()
    run("backup")


def backup_from_cron_failed(project):
    """The cause is gone afterwards, so that only the failure itself can be reported."""
    project.init()
    project.write()
    if project.server:
        project.server.stop()
        run("backup", code=4)
        project.server.start()
    else:
        moved = project.file.rename("moved.db")
        run("backup", code=3)
        moved.rename(project.file)


def server_stopped(project):
    project.init()
    project.server.stop()


def file_damaged(project):
    project.init()
    with project.file.open("r+b") as file:
        file.seek(4 * 4096)
        file.write(b"\xff" * 4096)


def page_has_wrong_checksum(project):
    project.init()
    ((path,),) = project.sql("SELECT pg_relation_filepath('note')")
    project.server.stop()
    with (project.server.folder / "data" / path).open("r+b") as file:
        file.seek(8000)
        file.write(b"damage")
    project.server.start()
    with pytest.raises(asyncpg.DataCorruptedError):
        project.sql("SELECT count(*) FROM note")


def applied_migration_changed(project):
    with_migration_history(project)
    project.add_migration("001_note.sql", "CREATE TABLE note (id bigint PRIMARY KEY, body text);")


def replica_is_gone(project):
    project.init()
    project.sql("SELECT pg_create_physical_replication_slot('replica', true)")


def clock_was_ahead(project):
    project.init()
    project.write()
    with pytest.MonkeyPatch.context() as patch:
        for module in (sqlite_backup, completion):
            patch.setattr(module, "datetime", TwoDaysAhead)
        run("backup")
    project.write()


def clock_was_corrected(project):
    clock_was_ahead(project)
    project.back_up_more_rows()


def schema_became_unreadable(project):
    project.server.sql("CREATE ROLE owner LOGIN", "ALTER DATABASE shop OWNER TO owner")
    project.sql("ALTER TABLE note OWNER TO owner")
    project.sql("CREATE SCHEMA billing CREATE TABLE invoice (id integer) GRANT SELECT ON invoice TO owner")
    project.sql("GRANT USAGE ON SCHEMA billing TO owner")
    project.set(f'DATABASE_URL="{project.server.url("shop", "owner")}"')
    project.init()
    project.sql("REVOKE SELECT ON billing.invoice FROM owner")
    run("backup", code=1)


def disk_is_not_mounted(project):
    Path("usb").mkdir()
    project.set("BACKUP_STORE=usb/backups")
    project.init()
    Path("usb").rename("unplugged")
    Path("usb").mkdir()
    run_any("backup")


def stored_continuously(project):
    project.init()
    project.store_continuously()


def backed_up_after_continuous_backups_ended(project):
    stored_continuously(project)
    project.back_up_more_rows()


def physical_backup_is_newest(project):
    project.init()
    project.write()
    run("backup", "--method", "physical")


def rolled_back(project):
    stored_continuously(project)
    run("restore", "--backup", project.first_backup["id"], "--yes")
    del project.written[1:]


STATES = [
    State(stored_continuously, BOTH, sound()),
    State(backed_up_after_continuous_backups_ended, BOTH, sound()),
    State(physical_backup_is_newest, POSTGRESQL, sound()),
    State(rolled_back, BOTH, sound()),
    State(backed_up_and_written_to, BOTH, sound()),
    State(drilled, BOTH, sound(is_proved=True)),
    State(in_a_folder_and_a_bucket, POSTGRESQL, sound()),
    State(unencrypted_by_choice, SQLITE, sound()),
    State(migration_pending, SQLITE, sound()),
    State(backup_failed_once, SQLITE, sound()),
    State(only_another_application_is_backed_up, POSTGRESQL, faulty("BackupHealthy/NoBackup", is_recoverable=False)),
    State(key_replaced, BOTH, faulty("BackupHealthy/WrongKey", is_recoverable=False)),
    State(key_replaced_and_backed_up, SQLITE, faulty("BackupKeysPresent/EarlierKeyMissing", status_code=0)),
    State(store_emptied, SQLITE, faulty("BackupHealthy/NoBackup", "StoreIntact/BackupsLost", is_recoverable=False)),
    State(credentials_changed, POSTGRESQL, faulty("BackupHealthy/StoreUnavailable", is_recoverable=False)),
    State(one_of_two_stores_unreachable, SQLITE, faulty("BackupHealthy/StoreUnavailable")),
    State(newest_backup_deleted, POSTGRESQL, faulty("BackupHealthy/StoreDamaged"), restores_first_backup=True),
    State(
        drill_found_changed_bytes,
        SQLITE,
        faulty("BackupHealthy/StoreDamaged", "Restorable/ObjectCorrupt"),
        restores_first_backup=True,
    ),
    State(database_emptied, SQLITE, faulty("BackupHealthy/DatabaseEmptied"), restores_first_backup=True),
    State(backup_from_cron_failed, BOTH, faulty("BackupHealthy/LastBackupFailed")),
    State(
        server_stopped,
        POSTGRESQL,
        faulty("Available/SourceUnavailable", "BackupHealthy/SourceUnavailable"),
        is_restored_by_rest=False,
    ),
    State(file_damaged, SQLITE, faulty("Available/DatabaseCorrupt")),
    State(page_has_wrong_checksum, POSTGRESQL, faulty("DataIntact/ChecksumFailure")),
    State(applied_migration_changed, BOTH, faulty("MigrationsApplied/MigrationChanged", status_code=0)),
    State(clock_was_ahead, SQLITE, faulty("BackupHealthy/ClockSkewed")),
    State(clock_was_corrected, SQLITE, sound()),
    State(schema_became_unreadable, POSTGRESQL, faulty("BackupHealthy/SchemasOmitted")),
    State(disk_is_not_mounted, SQLITE, faulty("BackupHealthy/StoreUnavailable", is_recoverable=False)),
    State(replica_is_gone, POSTGRESQL, faulty("InstanceReady/NotConnected", status_code=0)),
]
CASES = [
    pytest.param(state, engine, id=f"{state.produce.__name__}-{engine}") for state in STATES for engine in state.engines
]


@pytest.mark.parametrize(("state", "engine"), CASES)
def test_all_surfaces_agree_and_a_restore_keeps_their_promise(state, engine, request, webhook):
    project = Project(engine, request)
    state.produce(project)

    with project.surfaces() as surfaces:
        recoverable_until = surfaces.check(state.expected)

    if recoverable_until is not None:
        options = ("--backup", project.first_backup["id"]) if state.restores_first_backup else ()
        promised = project.rows_before(recoverable_until)
        assert promised > 0 or not project.written
        rows = project.restored_rows(*options)
        assert rows >= promised
        assert state.restores_first_backup or rows <= ROWS_PER_WRITE * len(project.written)
        if state.is_restored_by_rest:
            with project.serving("--allow-restore") as server:
                assert project.rows_restored_by_rest(server, options[-1] if options else "latest") == rows

    # A notification follows a backup, which changes the state. So it is compared with `status` afterwards.
    project.set(f"BACKUP_NOTIFY_URL={webhook.url}")
    run_any("backup")
    (message,) = webhook.received
    after = json.loads(run_any("status", "-o", "json")[1])["assessment"]
    assert problems_of(message.assessment) == problems_of(after)
    assert message.assessment["recoverableUntil"] == after["recoverableUntil"]
    assert message.text.startswith(message.assessment["summary"])
