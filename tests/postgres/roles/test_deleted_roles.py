"""A Restore's Job brings back no login of a deleted DatabaseRole, and locks out no other role."""

import asyncio
import uuid
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.common.progress import ProgressTracker
from matriarch.decide.role.deleted import VARIABLE, DeletedRoles
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, RecoverTask
from matriarch.postgres.role_mark import MARK, comment_sql
from matriarch.postgres.sql import quote
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.factory import open_store
from tests.postgres.backup.bed import CLUSTER, KEY, Postgres, make_backup, restore_backup
from tests.postgres.backup.conftest import short_folder, target, target_server, tools
from tests.postgres.backup.physbed import physical_backup

__all__ = ["short_folder", "target", "target_server", "tools"]

pytestmark = pytest.mark.timeout(240)

ODD = "r_o'dd \"é\\ $$"
# A role without a mark is also one of a backup that 0.7 wrote.
DELETED = ("r_dropped", "r_dropped_login_a", "r_unaccounted", ODD)
OTHERS = ("r_applied", "r_recreated", "r_unmanaged")
ROLES = "SELECT rolname, rolcanlogin, shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname LIKE 'r\\_%'"


@pytest.fixture
def source(tools, short_folder):
    server = Postgres(short_folder / uuid.uuid4().hex[:8])
    try:
        server.create().sql("CREATE ROLE matriarch_backup LOGIN SUPERUSER", "CREATE DATABASE shop")
        server.sql(*(f"CREATE ROLE {quote(role)} LOGIN PASSWORD 'old'" for role in (*DELETED, *OTHERS)))
        server.sql(
            comment_sql("r_unaccounted", None, marked=True),
            comment_sql(ODD, "C:\\", marked=True),
            comment_sql("r_applied", "for reports", marked=True),
            # Any role can store such text, which must not count as the mark of another.
            f"ALTER ROLE r_applied SET application_name = $$\nCOMMENT ON ROLE \"r_unmanaged\" IS '{MARK}';$$",
        )
        yield server
    finally:
        server.stop()


@pytest.fixture
def store(tmp_path):
    return StoreSpec(local=LocalStore(path=str(tmp_path)))


def run_as_job(monkeypatch):
    now = datetime.now(UTC)
    dropped = {"r_dropped": now, "r_recreated": now - timedelta(hours=1), "r_absent": now}
    monkeypatch.setenv(VARIABLE, DeletedRoles(dropped, frozenset({"r_applied"})).to_json())


def assert_only_deleted_roles_are_disabled(server, warnings):
    roles = server.sql(ROLES)
    assert {name: login for name, login, _ in roles} == dict.fromkeys(DELETED, False) | dict.fromkeys(OTHERS, True)
    assert {name: comment for name, _, comment in roles if comment} == {"r_applied": "for reports", ODD: "C:\\"}
    (warning,) = [warning for warning in warnings if "r_dropped" in warning]
    assert [role for role in (*DELETED, *OTHERS, "r_absent") if role in warning] == list(DELETED)


def test_logical_restore(source, target, store, monkeypatch):
    make_backup(open_store(store), source)
    run_as_job(monkeypatch)
    tracker = ProgressTracker()
    restore_backup(open_store(store), target, tracker=tracker)
    assert_only_deleted_roles_are_disabled(target, tracker.warnings)

    # The copy has no resources. Its own backup must not lock out the roles that it kept.
    target.sql("ALTER ROLE r_dropped LOGIN", "ALTER ROLE matriarch_backup LOGIN SUPERUSER")
    store = store.below("copy")
    make_backup(open_store(store), target)
    target.sql("DROP ROLE r_applied, r_dropped")
    monkeypatch.setenv(VARIABLE, DeletedRoles({}, frozenset()).to_json())
    restore_backup(open_store(store), target, mode="in-place", restore_id="again")
    assert {name for name, login, _ in target.sql(ROLES) if login} == {*OTHERS, "r_dropped"}


def test_logical_restore_leaves_an_existing_role_alone(source, target, store, monkeypatch):
    make_backup(open_store(store), source)
    target.sql("CREATE ROLE r_dropped LOGIN PASSWORD 'of an administrator'")
    run_as_job(monkeypatch)
    restore_backup(open_store(store), target, mode="in-place")
    assert {name for name, login, _ in target.sql(ROLES) if login} == {*OTHERS, "r_dropped"}


def test_restore_by_the_command_keeps_the_backups_roles(source, target, store):
    make_backup(open_store(store), source)
    restore_backup(open_store(store), target)
    assert sorted(target.sql(ROLES)) == sorted(source.sql(ROLES))


def test_physical_restore(source, store, short_folder, monkeypatch):
    physical_backup(open_store(store), source)
    run_as_job(monkeypatch)
    volume = short_folder / "volume"
    volume.mkdir()
    (short_folder / "k").write_bytes(KEY.secret)
    task = RecoverTask(backup="latest", restore_id=str(uuid.uuid4()), volume=str(volume))
    spec = JobSpec(task="recover", cluster=CLUSTER, store=store, keys=("k",), recover=task)
    result = asyncio.run(Job(spec, str(short_folder)).run())
    assert result.ok, result.message

    (volume / "pgdata").rename(volume / "data")
    with (volume / "data/postgresql.conf").open("a") as file:
        file.write(f"unix_socket_directories = '{volume}'\n")
    server = Postgres(volume).start()
    try:
        assert_only_deleted_roles_are_disabled(server, result.warnings)
    finally:
        server.stop()
