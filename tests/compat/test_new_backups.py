"""The latest release's standalone decryptor opens new backups, because users keep a copy of it with their key."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.compat import sqlite
from tests.compat.checks import decrypt
from tests.compat.postgres import DATABASE, Server, recorded_server, workspace
from tests.compat.release import LATEST, V0_3_FIRST, V0_3_SECOND, Checkout

product = Checkout()


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return LATEST.check_out(tmp_path_factory.mktemp("release"))


def back_up_and_decrypt(release: Path, folder: Path, url: str, *options: str) -> Path:
    key = folder / "throw-away.key"
    key.write_text(os.urandom(32).hex())
    product.output("backup", "--url", url, "--store", folder / "store", "--key-file", key, *options)
    decrypt("verify", key, folder / "store", root=release)
    decrypt("backup", key, folder / "store", folder / "out", root=release)
    return folder / "out"


def test_sqlite(release: Path, tmp_path: Path) -> None:
    file = tmp_path / "app.db"
    sqlite.execute(file, (V0_3_SECOND.data / "sqlite.sql").read_text())
    (restored,) = back_up_and_decrypt(release, tmp_path, f"file:{file}").glob("*.db")
    assert sqlite.content(restored) == sqlite.content(file)


def test_postgresql(release: Path) -> None:
    with workspace() as folder:
        with Server(folder / "source").create().running() as source:
            source.sql(f"CREATE DATABASE {DATABASE}", "postgres")
            source.sql((V0_3_FIRST.data / "data.sql").read_text())
            expected = source.digest()
            out = back_up_and_decrypt(release, folder, source.url(DATABASE), "--format", "plain")
        with Server(folder / "target").create().running() as target:
            target.sql(f"\\i {out}/backup.sql", "postgres")
            assert target.digest() == expected


def test_physical(release: Path) -> None:
    with workspace() as folder:
        with Server(folder / "source").create().running() as source:
            source.sql(f"CREATE DATABASE {DATABASE}", "postgres")
            source.sql((V0_3_FIRST.data / "data.sql").read_text())
            expected = source.digest()
            out = back_up_and_decrypt(release, folder, source.url(), "--method", "physical", "--level", "3")
        with recorded_server(out).running() as restored:
            assert restored.digest() == expected
