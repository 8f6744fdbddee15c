"""`matriarch verify` finds one changed byte in any object of a store, and reports the consequences."""

from __future__ import annotations

import json
import random
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.dump import large_tables
from matriarch.backup.postgresql.wal_archive import key_rotation
from matriarch.cli.main import build_app
from matriarch.repository import lineage, ownership
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.factory import open_store
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    KEY,
    SEGMENT_NAME_LENGTH,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.backup.bed import Postgres, local_store, make_backup, s3_store
from tests.postgres.backup.incrbed import incremental_backup, set_summarize_wal

pytestmark = pytest.mark.timeout(240)
ADDED_KEY = Kek.of(bytes(range(1, 33)))
PREFIX = "prod/orders"
SEGMENT_GLOB = "wal/00000001/" + "[0-9A-F]" * SEGMENT_NAME_LENGTH + ".zst.enc"
NEAR_END = -20  # the offset of a byte in an object's last chunk


@dataclass(frozen=True)
class World:
    """A store with every kind of object under `prod/orders`, and a backup of another cluster beside it."""

    root: Path
    ids: dict[str, str]

    @property
    def folder(self) -> Path:
        return self.root / PREFIX

    def largest(self, pattern: str) -> Path:
        """Return the largest file that matches, so that the test does not pick an empty one."""
        expanded = pattern.format(**self.ids)
        return max(self.folder.glob(expanded), key=lambda p: (p.stat().st_size, p.name))


@pytest.fixture(scope="module")
def world(tools: Path, short_folder: Path, tmp_path_factory: pytest.TempPathFactory) -> World:
    folder = short_folder / "every"
    root = tmp_path_factory.mktemp("store")
    folder.mkdir()
    server = Postgres(folder / SERVER_DIR).create()
    server.stop()
    store_spec = StoreSpec(local=LocalStore(path=str(root), prefix=PREFIX))
    archiver = Archiver.create(folder / ARCHIVER_DIR, store_spec, server.folder / "data").start()
    configure_archiving(server, archiver)
    server.start()
    try:
        store = archiver.store
        set_summarize_wal(server)
        server.sql("CREATE DATABASE app", "CREATE TABLE t AS SELECT i, md5(i::text) w FROM generate_series(1, 9000) i")
        server.sql("CREATE TABLE t AS SELECT i, md5(i::text) w FROM generate_series(1, 9000) i", database="app")

        # Physical backups: one full and one incremental.
        full, _ = incremental_backup(store, server)
        server.sql("UPDATE t SET w = 'x' WHERE i = 1")
        changes, increment = incremental_backup(store, server)
        assert increment.type == "incremental"

        # Logical backups in both formats, and the tombstone of a deleted one.
        deleted = make_backup(store, server, servers=[server.server()])
        plain = make_backup(store, server, servers=[server.server()])
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(large_tables, "LEAST", 0)
            task = {"form": "directory", "jobs": 2}
            directory = make_backup(store, server, servers=[server.server()], task=task)
        lineage.delete(store, deleted.manifest)

        # WAL on two timelines, with a partial segment and a history file.
        for _ in range(3):
            server.sql("INSERT INTO t VALUES (0, 'y')", "SELECT pg_switch_wal()")
        server.stop()
        (server.folder / "data" / "standby.signal").touch()  # looks like a failover in the WAL
        server.start()
        server.sql("SELECT pg_promote()")
        time.sleep(0.5)
        server.sql("INSERT INTO t VALUES (0, 'z')", "SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "all is archived")

        # Slots for a second key, and the other cluster's backup.
        key_rotation.rotate(store, [KEY], ADDED_KEY)
        other_store = open_store(StoreSpec(local=LocalStore(path=str(root), prefix="prod/other")))
        make_backup(other_store, server, servers=[server.server()])
    finally:
        server.stop()
        archiver.stop()
    backups = {"full": full, "changes": changes, "plain": plain, "directory": directory}
    return World(root, {name: opened.body.id for name, opened in backups.items()})


def verify(store: Path | str, *args: str, key: Kek | None = KEY) -> Result:
    environment = {"BACKUP_ENCRYPTION_KEY": key.secret.hex() if key is not None else None}  # type: ignore[attr-defined]
    return CliRunner().invoke(build_app(), ["verify", "--store", str(store), *args], env=environment)


@contextmanager
def flipped_byte(file: Path, offset: int) -> Iterator[None]:
    """Invert one bit of the file for the duration of the block."""
    before = file.read_bytes()
    changed = bytearray(before)
    changed[offset] ^= 1
    file.chmod(0o600)
    file.write_bytes(changed)
    try:
        yield
    finally:
        file.write_bytes(before)


def test_verify_reads_all_clusters_below_a_prefix(world: World) -> None:
    result = verify(world.root)
    assert result.exit_code == 0, result.output
    assert f"{world.root}/prod/orders:" in result.stdout
    assert f"{world.root}/prod/other:" in result.stdout
    assert "4 of 4 backups are intact: verified every byte of them" in result.stdout
    intact, total = re.findall(r"(\d+) of (\d+) WAL files are intact", result.stdout)[0]
    assert intact == total == str(len(list((world.folder / "wal").glob("*/*"))))
    assert "Any point in time from 20" in result.stdout

    (report, other_report) = json.loads(verify(world.root, "--all", "-o", "json").stdout)["clusters"]
    assert (report["whole"], len(report["backups"]), len(other_report["backups"])) == (True, 4, 1)
    assert verify(world.folder, key=ADDED_KEY).exit_code == 0, "the added key must decrypt every object"


def test_verify_works_from_the_root_of_a_bucket(
    world: World, s3server: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    s3server.make_bucket("everything")
    bucket = Path(s3server.folder) / "data" / "everything"
    remote_store = s3_store(s3server, "everything", tmp_path / "c", prefix="")
    source_store = local_store(world.root)
    for entry in source_store.list(""):
        remote_store.put(entry.key, source_store.get(entry.key) or b"")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", s3server.access_key)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", s3server.secret_key)

    store_options = ("s3://everything", "--endpoint", s3server.endpoint, "--max-rate", "900Mi")
    result = verify(*store_options)
    assert result.exit_code == 0, result.output
    assert "s3://everything/prod/other:" in result.stdout

    segment = world.largest(SEGMENT_GLOB).relative_to(world.root)
    with flipped_byte(bucket / segment, NEAR_END):
        result = verify(*store_options)
    assert result.exit_code == 1
    assert segment.name in result.stderr


@pytest.mark.parametrize(
    "pattern",
    [
        pytest.param(SEGMENT_GLOB, id="segment"),
        pytest.param("wal/00000001/*.partial.zst.enc", id="partial"),
        pytest.param("wal/00000001/*.backup.zst.enc", id="label"),
        pytest.param("wal/*/*.history.zst.enc", id="history"),
        pytest.param("physical/{full}/*.pack*", id="full"),
        pytest.param("physical/{full}/map*", id="map"),
        pytest.param("physical/{changes}/*.pack*", id="incremental"),
        pytest.param("logical/*{plain}.sql*", id="logical"),
        pytest.param("logical/*{directory}/before.sql*", id="directory"),
        pytest.param("logical/*{directory}/0*", id="directory part"),
        pytest.param("manifests/*-{plain}.json", id="manifest"),
        pytest.param("tombstones/*", id="deleted"),
    ],
)
def test_a_changed_byte_is_found(world: World, pattern: str) -> None:
    file = world.largest(pattern)
    size = file.stat().st_size
    key_slot_offset, hmac_offset = (max(0, file.read_bytes().find(name)) for name in (b'"wrapped"', b'"hmac"'))
    # Adding 15 skips a field's name and reaches its value.
    for offset in {0, key_slot_offset + 15, hmac_offset + 15, random.randrange(size), size - 1}:
        with flipped_byte(file, offset):
            result = verify(world.folder)
        assert result.exit_code == 1, f"byte {offset} of {file}: {result.output}"
        expected_texts = (file.name, "was written without its key")  # the second message names the backup instead
        assert any(text in result.output for text in expected_texts), f"byte {offset}: {result.output}"


def test_report_shows_how_damage_limits_recovery(world: World) -> None:
    # A damaged segment limits how far both physical backups can be recovered.
    names = sorted(p for p in (world.folder / "wal/00000001").iterdir() if re.fullmatch(r"[0-9A-F]{24}\..*", p.name))
    segments = [p for p in names if p.name.count(".") == 2]  # without partial segments and backup labels
    with flipped_byte(segments[-1], NEAR_END):
        result = verify(world.folder)
    (line,) = [line for line in result.stderr.splitlines() if line.startswith("damaged: wal/")]
    assert segments[-1].name in line
    assert re.search(r"Recovery from backup \S+, \S+ cannot continue past 20\S+ \(0/[0-9A-F]+\)", line), line
    assert f"{segments[-1].name[:SEGMENT_NAME_LENGTH]} is damaged" in result.stdout

    # A damaged full backup also invalidates its incremental backup, which leaves no recovery window.
    with flipped_byte(world.largest("physical/{full}/*.pack*"), NEAR_END):
        report = json.loads(verify(world.folder, "-o", "json").stdout)
    assert {b["id"] for b in report["backups"] if b["fault"]} == {world.ids["full"], world.ids["changes"]}
    assert report["recovery"]["windows"] == []


@pytest.mark.parametrize("offset", [0, 5])
def test_changed_owner_file_or_key_slot_is_found(world: World, offset: int) -> None:
    """Offset 0 makes either file invalid JSON. In the owner file, offset 5 changes a digit of the identifier."""
    owner = world.folder / ownership.OWNER
    field = b'"system_identifier":"'
    value_start = owner.read_bytes().index(field) + len(field)
    with flipped_byte(owner, value_start + offset if offset else 0):
        result = verify(world.folder)
        assert result.exit_code == 1
        assert "damaged: owner.json" in result.stderr
        assert "damaged: wal/" not in result.stderr, "the backups also record the system identifier"

    with flipped_byte(world.largest(f"keys/*/{ADDED_KEY.id}.json"), offset):
        result = verify(world.folder, key=KEY)
        if offset == 0:
            assert result.exit_code == 1
        assert verify(world.folder, key=ADDED_KEY).exit_code == 1


def test_verify_without_a_key_reports_the_skipped_checks(world: World) -> None:
    result = verify(world.folder, key=None)
    assert result.exit_code == 1
    assert "not checked: the content of 4 backups is encrypted, and no key was given" in result.stderr
    assert "damaged" not in result.output
    for pattern in ("logical/*{plain}.sql*", "physical/{full}/map*"):
        with flipped_byte(world.largest(pattern), NEAR_END):
            assert "damaged" in verify(world.folder, key=None).stdout


def test_quick_mode_reads_only_the_newest_backup(world: World) -> None:
    with flipped_byte(world.largest("logical/*{plain}.sql*"), NEAR_END):
        quick = verify(world.folder, "--quick")
        assert quick.exit_code == 0, quick.output
        assert "No other backup and no WAL was read" in quick.stderr
    with flipped_byte(world.largest("logical/*{directory}/before.sql*"), NEAR_END):
        assert verify(world.folder, "--quick").exit_code == 1
