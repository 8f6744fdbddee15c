"""What `serve --continuous` finds out when it starts, and what it deletes later."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.backup.postgresql.continuous.base_backups import take_base_backup
from matriarch.backup.postgresql.continuous.copier import catch_up
from matriarch.backup.postgresql.continuous.folder import ArchiveFolder
from matriarch.backup.postgresql.continuous.live_wal import open_live_wal
from matriarch.backup.postgresql.continuous.recovery_check import find_missing, find_missing_programs, read_needs
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.local import retention
from matriarch.repository.catalog import read_catalog
from matriarch.repository.spec import LocalStore, Retention, StoreSpec
from matriarch.repository.stores.local import LocalDirectory
from matriarch.sql.server import Server
from tests.postgres.archive.archivebed import KEY


async def warnings_for(url):
    async with open_live_wal(Server.from_url(url), StopFlag()) as live:
        return live.facts.warnings


async def refusal_for(url):
    with pytest.raises(Refused) as refusal:
        await warnings_for(url)
    return refusal.value.reason


async def test_unsuitable_servers_and_roles_are_refused(new_server):
    server = new_server(15)
    assert await warnings_for(server.url()) == ()
    server.sql("SELECT pg_create_physical_replication_slot('reporting')")
    assert "reporting" in (await warnings_for(server.url()))[0]

    assert await refusal_for(server.url("app")) == "PermissionDenied"
    server.sql("CREATE ROLE rdsadmin")
    assert await refusal_for(server.url("app")) == "HostedDatabase"
    minimal = new_server(15, "wal_level = minimal\nmax_wal_senders = 0")
    assert await refusal_for(minimal.url()) == "BadSpec"


async def test_missing_programs_locales_and_extensions_are_named(new_server, monkeypatch):
    server = new_server(15)
    monkeypatch.setenv("PATH", f"{server.programs}:/usr/bin:/bin")
    needs = await read_needs(Server.from_url(server.url("app")))
    assert (needs.major, needs.locales, needs.extensions) == (15, {"C.UTF-8"}, {"plpgsql"})
    assert await find_missing(needs) == []

    locales, extensions = await find_missing(replace(needs, locales={"xx_YY.utf8"}, extensions={"rare", "plpgsql"}))
    assert "xx_YY.utf8" in locales
    assert "rare" in extensions
    (programs,) = find_missing_programs(99)
    assert "99" in programs


def test_init_promises_a_minute_only_if_the_server_can_be_archived(new_server, new_project):
    server = new_server(15)
    for user, is_allowed in (("app", False), ("admin", True)):
        result = new_project(server, user, BACKUP_CONTINUOUS="true").attempt("init")
        assert result.returncode == 0
        assert ("a minute" in result.stderr) == is_allowed
        assert ("CREATE ROLE" in result.stderr) != is_allowed
    server.sql("SET allow_in_place_tablespaces = on; CREATE TABLESPACE roomy LOCATION ''")
    output = new_project(server, BACKUP_CONTINUOUS="true").attempt("init").stderr
    assert "a minute" not in output
    assert "roomy" in output


def test_init_in_a_clone_names_the_missing_login(new_server, new_project):
    server = new_server(15)
    project = new_project(server, BACKUP_CONTINUOUS="true", BACKUP_CONTINUOUS_URL=server.url("continuous_backup"))
    project.run("backup")
    result = project.attempt("init")
    assert result.returncode == 0
    assert "BACKUP_CONTINUOUS_URL" in result.stderr


def test_login_of_another_server_is_refused(new_server, new_project):
    server = new_server(15)
    other = new_server(15)
    project = new_project(server, BACKUP_CONTINUOUS_URL=other.url())
    serve = project.serve()
    serve.await_event("ContinuousBackupFailed")
    serve.await_event("BackupComplete")
    assert other.slots() == []
    assert not any(project.store().list("wal"))


def test_retention_keeps_the_window_and_deletes_what_precedes_it(new_server, new_project, monkeypatch):
    server = new_server(15)
    project = new_project(server)
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    serve.await_event("BackupComplete")
    project.await_archived()
    serve.stop()
    spec = StoreSpec(local=LocalStore(path=str(project.store_path)))
    (system,) = server.sql("SELECT system_identifier FROM pg_control_system()")
    folder = ArchiveFolder(spec, (KEY,), int(system), StopFlag())
    login = Server.from_url(server.url())
    server.sql("SELECT pg_create_physical_replication_slot('instead_of_serve', true)")
    second = asyncio.run(take_base_backup(login, folder, lambda: None))
    in_window = server.add_note(1)
    server.add_note(2)
    asyncio.run(catch_up(login, spec, (KEY,), StopFlag()))
    first_segment = next(read_listing(folder.store).segment_files).name

    def apply_retention():
        rules = retention.for_base_backups(Retention(days=1, window_days=1))
        request = retention.Request(store=folder.store, keys=folder.keys, rules=rules)
        return retention.apply_retention(request, ProgressTracker(), StopFlag()).summary

    assert apply_retention() == ""
    monkeypatch.setattr(LocalDirectory, "now", lambda _: datetime.now(UTC) + timedelta(days=2))
    assert apply_retention()  # deletes the first base backup, and marks its WAL
    assert apply_retention()

    bodies = [manifest.body for manifest in read_catalog(folder.store).manifests]
    assert [body.id for body in bodies if body.physical] == [second.id]
    assert [body.schedule for body in bodies if not body.physical] == ["serve"]
    assert not read_listing(folder.store).has_segment(first_segment.text)
    project.run("restore", "--yes", "--target-time", in_window)
    assert server.notes() == [1]
