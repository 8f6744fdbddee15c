"""A logical restore keeps each extension's version, or names the change before it replaces anything."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from matriarch.backup.postgresql.dump import database as dump
from matriarch.backup.postgresql.logical.saved_settings import settings_comment
from matriarch.common.progress import ProgressTracker
from matriarch.repository.stores.local import LocalDirectory
from matriarch.sql.server import Session
from tests.postgres.backup.bed import ROLES, Postgres, make_backup, restore_backup, store_directory
from tests.postgres.backup.commands import matriarch

PINNED = {"hstore": "1.6", "uuid-ossp": "1.1"}
DEFAULT_HSTORE = "1.8"


@pytest.fixture(scope="module")
def server(new_server: Callable[..., Postgres]) -> Postgres:
    server = new_server()
    server.sql(*ROLES[:5], "ALTER ROLE app CREATEDB")
    return server


@pytest.fixture
def pinned(server: Postgres) -> Iterator[Postgres]:
    server.sql("CREATE DATABASE shop OWNER app")
    statements = [f"CREATE EXTENSION \"{name}\" VERSION '{version}'" for name, version in PINNED.items()]
    server.sql(*statements, "CREATE TABLE t AS SELECT 'a=>1'::hstore", database="shop", user="app")
    yield server
    for name in set(server.databases()) - {"postgres"}:
        server.sql(f'DROP DATABASE "{name}" WITH (FORCE)')


def versions(server: Postgres, database: str = "shop") -> dict[str, str]:
    return dict(server.sql("SELECT extname, extversion FROM pg_extension WHERE oid >= 16384", database=database))


def restore(server: Postgres, store: LocalDirectory, database: str, user: str, *options: str) -> str:
    """Return the command's warnings."""
    location = ("--store", str(store_directory(store)), "--to", server.url(database, user))
    return matriarch("restore", *location, *options, stderr=True)


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_a_superuser_keeps_the_versions(pinned: Postgres, store: LocalDirectory, form: str) -> None:
    make_backup(store, pinned, task={"form": form})
    pinned.sql("ALTER EXTENSION hstore UPDATE", database="shop")
    tracker = ProgressTracker()
    restore_backup(store, pinned, mode="in-place", restore_id=form, tracker=tracker)
    assert versions(pinned) == PINNED
    assert not any("hstore" in warning for warning in tracker.warnings)


def test_an_owner_keeps_the_versions_unless_another_is_installed(pinned: Postgres, store: LocalDirectory) -> None:
    make_backup(store, pinned, cluster=None)
    assert "hstore" not in restore(pinned, store, "copy", "app", "--database", "shop")
    assert versions(pinned, "copy") == PINNED

    pinned.sql("ALTER EXTENSION hstore UPDATE", database="shop")
    for option in ("--dry-run", "--yes"):
        warnings = restore(pinned, store, "shop", "app", "--in-place", option)
        assert (warnings.count("extension hstore"), DEFAULT_HSTORE in warnings) == (1, True)


def test_a_version_that_the_target_lacks_is_named_first(pinned: Postgres, store: LocalDirectory) -> None:
    pinned.sql("UPDATE pg_extension SET extversion = '0.9''' WHERE extname = 'hstore'", database="shop")
    make_backup(store, pinned, cluster=None)
    assert "extension hstore" in restore(pinned, store, "shop", "postgres", "--in-place", "--dry-run")
    assert versions(pinned)["hstore"] == "0.9'"

    tracker = ProgressTracker()
    restore_backup(store, pinned, mode="in-place", restore_id="lacking", tracker=tracker)
    assert versions(pinned) == PINNED | {"hstore": DEFAULT_HSTORE}
    assert ["0.9'" in warning for warning in tracker.warnings if "extension" in warning] == [True]


def test_a_backup_without_versions_gets_the_defaults(
    pinned: Postgres, store: LocalDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def earlier_comment(session: Session, _versions: object) -> bytes:
        return (await settings_comment(session, {})).replace(b', "extensions": {}', b"")

    monkeypatch.setattr(dump, "settings_comment", earlier_comment)
    make_backup(store, pinned)
    restore_backup(store, pinned, mode="in-place", restore_id="earlier")
    assert versions(pinned)["hstore"] == DEFAULT_HSTORE
