"""0.3.0-second's SQLite backups and passphrase keys are listed, verified and restored."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.compat import sqlite
from tests.compat.checks import assert_contains, decrypt
from tests.compat.postgres import Server, workspace
from tests.compat.release import V0_3_SECOND, Checkout

EXPECTED = V0_3_SECOND.read("backups")
BACKUPS = EXPECTED["backups"]
KEYS = EXPECTED["keys"]
SQLITE_STORES = [name for name in BACKUPS if name.startswith("sqlite")]
product = Checkout()


@pytest.fixture
def stores(tmp_path: Path) -> Path:
    return V0_3_SECOND.unpack("backups", tmp_path)


def options(stores: Path, store: str) -> list[object]:
    return ["--store", stores / store, *(["--key-file", stores / KEYS[store]] if store in KEYS else [])]


@pytest.mark.parametrize("store", ["sqlite-key", "postgresql"])
def test_listing_has_every_field_of_the_release(stores: Path, store: str) -> None:
    assert_contains(product.json("backups", *options(stores, store)), EXPECTED["listings"][store])


@pytest.mark.parametrize("store", SQLITE_STORES)
def test_sqlite_restore(stores: Path, store: str) -> None:
    product.output("restore", *options(stores, store), "--to", f"file:{stores}/app.db")
    assert sqlite.content(stores / "app.db") == BACKUPS[store]["rows"]


@pytest.mark.parametrize("store", SQLITE_STORES)
def test_decryptor_restores_sqlite(stores: Path, store: str) -> None:
    decrypt("backup", stores / KEYS[store] if store in KEYS else "-", stores / store, stores / "out")
    (file,) = (stores / "out").glob("*.db")
    assert sqlite.content(file) == BACKUPS[store]["rows"]


def test_store_that_was_rotated_to_a_passphrase_restores_and_takes_new_backups(stores: Path) -> None:
    env = {"BACKUP_ENCRYPTION_KEY": (stores / "throw-away.passphrase").read_text("utf-8").strip()}
    store = ("--store", stores / "sqlite-key")
    url = f"file:{stores}/app.db"
    product.output("restore", *store, "--to", url, env=env)
    assert sqlite.content(stores / "app.db") == BACKUPS["sqlite-key"]["rows"]
    product.output("verify", *store, "--url", url, env=env)
    product.output("backup", *store, "--url", url, env=env)
    assert len(product.json("verify", *store, "--key-file", stores / "throw-away.passphrase")["backups"]) == 2


@pytest.mark.parametrize("name", ["plain", "directory"])
def test_postgresql_restore_with_a_passphrase(stores: Path, name: str) -> None:
    with workspace() as folder, Server(folder / "data").create().running() as server:
        product.output("restore", *options(stores, "postgresql"), "--backup", BACKUPS[name]["id"], "--to", server.url())
        assert server.digest() == BACKUPS[name]["rows"]
