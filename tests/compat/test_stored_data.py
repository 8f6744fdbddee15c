"""Backups, WAL and recovery bundles written by 0.3.0-first are listed, verified and restored."""

from __future__ import annotations

import json
import shutil
import signal
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.clients.kubectl import wait
from dev.host import run
from tests.compat.checks import assert_contains, decrypt
from tests.compat.postgres import DATABASE, Server, background, workspace
from tests.compat.release import V0_3_FIRST, Checkout

EXPECTED = V0_3_FIRST.read("stores")
BACKUPS = EXPECTED["backups"]
RECOVERY = EXPECTED["recovery"]
KEYS = {"encrypted": "throw-away.key", "public-key": "throw-away.private", "unencrypted": None}
product = Checkout()


@pytest.fixture(scope="module")
def stores() -> Iterator[Path]:
    """The folder with the unpacked stores, keys and bundles."""
    with workspace() as folder:
        yield V0_3_FIRST.unpack("stores", folder)


@pytest.fixture
def scratch(stores: Path) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=stores) as folder:
        yield Path(folder)


@pytest.fixture(scope="module")
def shared_server(stores: Path) -> Iterator[Server]:
    with Server(stores / "target").create().running() as server:
        yield server


@pytest.fixture
def empty_server(shared_server: Server) -> Server:
    shared_server.sql(f"DROP DATABASE IF EXISTS {DATABASE}; DROP ROLE IF EXISTS compat_owner", "postgres")
    return shared_server


def options(stores: Path, store: str) -> list[object]:
    key = KEYS[store]
    return ["--store", stores / store, *(["--key-file", stores / key] if key else [])]


def restored_rows(data: Path) -> list[str]:
    with Server(data).running() as server:
        return server.digest()


@pytest.mark.parametrize("store", KEYS)
def test_listing_has_every_field_of_the_release(stores: Path, store: str) -> None:
    assert_contains(product.json("backups", *options(stores, store)), EXPECTED["listings"][store])


@pytest.mark.parametrize("store", KEYS)
def test_verify_reads_every_backup(stores: Path, store: str) -> None:
    report = product.json("verify", *options(stores, store))
    assert {b["id"] for b in report["backups"]} == {b["id"] for b in BACKUPS.values() if b["store"] == store}


def test_rotated_key_opens_everything(stores: Path) -> None:
    report = product.json("verify", "--store", stores / "encrypted", "--key-file", stores / "throw-away-rotated.key")
    assert len(report["backups"]) == 4


@pytest.mark.parametrize("pattern", ["logical/*.enc", "physical/*/000000.pack*", "wal/00000002/*.zst.enc"])
def test_verify_finds_a_changed_byte(stores: Path, scratch: Path, pattern: str) -> None:
    store = shutil.copytree(stores / "encrypted", scratch / "encrypted")
    file = max(store.glob(pattern), key=lambda path: path.stat().st_size)
    content = bytearray(file.read_bytes())
    content[-20] ^= 1
    file.write_bytes(content)
    result = product.run(product.command("verify", "--store", store, "--key-file", stores / "throw-away.key", "-ojson"))
    assert result.returncode == 1
    assert len(json.loads(result.stdout)["backups"]) == 4  # a report, not a crash


@pytest.mark.parametrize("name", ["plain", "directory", "public-key", "unencrypted"])
def test_logical_restore(stores: Path, empty_server: Server, name: str) -> None:
    backup = BACKUPS[name]
    product.output("restore", *options(stores, backup["store"]), "--backup", backup["id"], "--to", empty_server.url())
    assert empty_server.digest() == backup["rows"]


@pytest.mark.parametrize("name", ["physical", "incremental"])
def test_physical_restore(stores: Path, scratch: Path, name: str) -> None:
    backup = BACKUPS[name]
    data = scratch / "data"
    product.output("restore", *options(stores, "encrypted"), "--backup", backup["id"], "--to-directory", data)
    assert restored_rows(data) == backup["rows"]


@pytest.mark.parametrize(
    ("target", "rows"),
    [
        (("--target-time", RECOVERY["time"]), RECOVERY["rows_at_time"]),
        (("--backup", BACKUPS["physical"]["id"], "--target", "latest"), RECOVERY["rows_at_end"]),
    ],
    ids=["to-a-time", "to-the-end-of-the-second-timeline"],
)
def test_recovery_from_the_wal_archive(stores: Path, scratch: Path, target: tuple[str, ...], rows: list[str]) -> None:
    store = options(stores, "encrypted")
    data = scratch / "data"
    product.output("restore", *store, "--to-directory", data, "--wal-archive", *target)
    with background(product.command("wal", *store, "--directory", data), scratch / "wal.log", product.environment()):
        wait("the socket of `matriarch wal`", (scratch / "data.wal").exists, timeout=60)
        assert restored_rows(data) == rows


@pytest.mark.parametrize("name", ["plain", "public-key", "unencrypted"])
def test_decryptor_restores_a_plain_backup(stores: Path, scratch: Path, empty_server: Server, name: str) -> None:
    backup = BACKUPS[name]
    key = KEYS[backup["store"]]
    decrypt("backup", stores / key if key else "-", stores / backup["store"], scratch / "out", "--id", backup["id"])
    empty_server.sql(f"\\i {scratch}/out/backup.sql", "postgres")
    assert empty_server.digest() == backup["rows"]


def test_decryptor_restores_a_directory_backup(stores: Path, scratch: Path, empty_server: Server) -> None:
    backup = BACKUPS["directory"]
    out = scratch / "out"
    decrypt("backup", stores / "throw-away.key", stores / "encrypted", out, "--id", backup["id"])
    empty_server.sql(f"\\i {out}/before.sql", "postgres")
    for part in (out / DATABASE).glob("*.sql"):
        empty_server.sql(f"\\i {part}")
    run("pg_restore", "--exit-on-error", "-d", empty_server.url(DATABASE), out / DATABASE / "after.dump", timeout=120)
    assert empty_server.digest() == backup["rows"]


def test_decryptor_recovers_an_increment_and_wal_with_a_bundle(stores: Path, scratch: Path) -> None:
    source = (stores / "passphrase.bundle", stores / "encrypted")
    decrypt("wal", *source, scratch / "wal")
    decrypt("backup", *source, scratch / "data", "--id", BACKUPS["incremental"]["id"], "--wal", scratch / "wal")
    assert restored_rows(scratch / "data") == RECOVERY["rows_at_end"]


def test_decryptor_opens_a_bundle_sealed_for_a_public_key(stores: Path) -> None:
    source = (stores / "public-key.bundle", stores / "encrypted", "--private", stores / "throw-away.private")
    listing = decrypt("list", *source)
    assert all(backup["id"] in listing for backup in BACKUPS.values() if backup["store"] == "encrypted")
    decrypt("verify", *source)


def test_exit_codes_of_the_command(stores: Path, scratch: Path) -> None:
    """Codes 0 and 1 are covered above."""
    store = options(stores, "encrypted")
    cases = {
        2: ("restore", *store),  # no target
        3: ("verify", *store, "--backup", "aaaaaaaaaa"),
        4: ("backup", "--store", scratch, "--unencrypted", "--url", Server(scratch).url()),  # no server runs there
    }
    assert [product.run(product.command(*arguments)).returncode for arguments in cases.values()] == list(cases)


def test_exit_code_of_an_interrupted_command(scratch: Path) -> None:
    (scratch / "store").mkdir()
    command = product.command("backup", "--store", scratch / "store", "--unencrypted", "--url", Server(scratch).url())
    with socket.socket(socket.AF_UNIX) as silent_server:
        silent_server.bind(str(scratch / ".s.PGSQL.5432"))
        silent_server.listen()
        silent_server.settimeout(60)
        with background(command, scratch / "log", product.environment()) as process, silent_server.accept()[0]:
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 130
