"""Restores made with docs/recovery/matriarch-decrypt.py alone: nothing of Matriarch is imported."""

from __future__ import annotations

import hashlib
import signal
import subprocess
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.repository.crypto.keys import PrivateKey
from matriarch.repository.spec import StoreSpec
from tests.postgres.archive.archivebed import Archiver, archived_wal_files, configure_archiving, wait_until
from tests.postgres.backup.bed import KEY, ODD, Postgres, local_store, make_backup, s3_spec
from tests.postgres.backup.commands import matriarch, run_decryptor
from tests.postgres.backup.incrbed import (
    Workload,
    assert_checksums_valid,
    incremental_backup,
    logged_content,
    set_summarize_wal,
)
from tests.postgres.backup.physbed import physical_backup, start_restored_server

PAIR = PrivateKey(bytes(range(7, 39)))


def download(spec: StoreSpec, s3server: S3Server, folder: Path) -> Path:
    """Download the store, like `aws s3 sync`."""
    assert spec.s3 is not None
    client = s3server.client()
    for page in client.get_paginator("list_objects_v2").paginate(Bucket="backups", Prefix=f"{spec.s3.prefix}/"):
        for found in page.get("Contents", []):
            path = folder / found["Key"].removeprefix(f"{spec.s3.prefix}/")
            path.parent.mkdir(parents=True, exist_ok=True)
            client.download_file("backups", found["Key"], str(path))
    return folder


@pytest.mark.timeout(420)
def test_decryptor_restores_backups_and_archived_wal(
    tools: Path, short_folder: Path, tmp_path: Path, s3server: S3Server
) -> None:
    """The logical backup uses a symmetric key and the physical one a public key. The archive continues after both."""
    from matriarch.repository.stores.factory import open_store
    from tests.postgres.backup.bed import create_sample_databases

    spec = StoreSpec(s3=s3_spec(s3server, "backups", tmp_path / "credentials", prefix=f"alone-{tmp_path.name}"))
    server = Postgres(short_folder / "alone").create()
    create_sample_databases(server)
    server.stop()
    archiver = Archiver.create(short_folder / "alone-a", spec, server.folder / "data")
    configure_archiving(server, archiver)
    archiver.start()
    server.start()
    try:
        store = open_store(spec)
        logical = make_backup(store, server)
        physical = physical_backup(store, server, key=PAIR.public)
        with pytest.raises(Exception, match="only the public key"):
            physical.manifest.open([PAIR.public])
        server.sql("CREATE TABLE later AS SELECT generate_series(1, 1000) AS i")
        server.sql("SELECT pg_switch_wal()")
        last = server.sql("SELECT pg_walfile_name(pg_current_wal_lsn() - 16777216)")[0][0]
        wait_until(lambda: last in archived_wal_files(server), f"{last} is archived")
        expected = {name: server.dump(name) for name in ("app", ODD)}
    finally:
        server.stop(signal.SIGQUIT)
        archiver.stop()
    store_folder = download(spec, s3server, tmp_path / "store")
    (tmp_path / "key").write_text(KEY.secret.hex())
    (tmp_path / "private").write_text(PAIR.text)
    (tmp_path / "public").write_text(PAIR.public.text)

    assert "authentic" in run_decryptor("list", tmp_path / "key", store_folder)
    run_decryptor("backup", tmp_path / "key", store_folder, tmp_path / "sql", "--id", logical.body.id)
    assert "public key" in run_decryptor("backup", tmp_path / "public", store_folder, tmp_path / "no", fails=True)
    target = Postgres(short_folder / "alone-l").create()
    try:
        conninfo = f"host={target.folder} user=postgres dbname=postgres"
        script = tmp_path / "sql" / "backup.sql"
        subprocess.run(
            ["psql", "-X", "-q", "-v", "ON_ERROR_STOP=1", "-d", conninfo, "-f", script], check=True, capture_output=True
        )
        assert {name: target.dump(name) for name in expected} == expected
    finally:
        target.stop(signal.SIGQUIT)

    run_decryptor("wal", tmp_path / "key", store_folder, short_folder / "alone-w")
    for number, more in enumerate(((), ("--wal", short_folder / "alone-w"))):
        folder = short_folder / f"alone-{number}"
        run_decryptor("backup", tmp_path / "private", store_folder, folder / "data", "--id", physical.body.id, *more)
        copy = start_restored_server(folder)
        try:
            later = copy.sql("SELECT to_regclass('later') IS NOT NULL")[0][0]
            assert later == bool(more)
            copy.sql("INSERT INTO shop.cache SELECT generate_series(1, 10)", database="app")  # unlogged
            assert {name: copy.dump(name) for name in expected} == expected
        finally:
            copy.stop(signal.SIGQUIT)


@pytest.mark.timeout(300)
def test_decryptor_rejects_damage_and_leaves_no_files(source: Postgres, tmp_path: Path) -> None:
    folder = tmp_path / "store"
    backup = physical_backup(local_store(folder), source)
    (tmp_path / "key").write_bytes(KEY.secret)
    out = tmp_path / "out"
    packs = sorted((folder / "physical" / backup.body.id).glob("*"))
    manifest = folder / backup.manifest.key
    for path in (*packs, manifest):
        original = path.read_bytes()
        for at in (0, 40, len(original) // 2, len(original) - 1):
            path.write_bytes(original[:at] + bytes([original[at] ^ 4]) + original[at + 1 :])
            assert "refused" in run_decryptor("backup", tmp_path / "key", folder, out, fails=True)
            assert list(out.iterdir()) == []
        for altered in (original[:-1], original + b"\0", b"", packs[0].read_bytes() if path != packs[0] else b"x"):
            path.write_bytes(altered)
            assert "refused" in run_decryptor("backup", tmp_path / "key", folder, out, fails=True)
        path.unlink()
        run_decryptor("backup", tmp_path / "key", folder, out, fails=True)
        assert list(out.iterdir()) == []
        path.write_bytes(original)
    assert "every check passed" in run_decryptor("backup", tmp_path / "key", folder, out)
    assert "is not empty" in run_decryptor("backup", tmp_path / "key", folder, out, fails=True)
    assert (out / "global" / "pg_control").stat().st_size == 8192
    assert ", well" in run_decryptor("verify", tmp_path / "key", folder)


@pytest.mark.timeout(420)
def test_increments_are_restored_exactly_as_by_the_cli(tools: Path, short_folder: Path, tmp_path: Path) -> None:
    """In a chain of three, each increment matches `matriarch restore` byte for byte. The default is the newest."""
    store = local_store(tmp_path / "store")
    store_folder = tmp_path / "store"
    (tmp_path / "key").write_bytes(KEY.secret)
    server = Postgres(short_folder / "chain").create()
    try:
        set_summarize_wal(server)
        server.sql("CHECKPOINT")
        work = Workload(server, 5)
        work.steps(25)
        backups = [incremental_backup(store, server)[0]]
        for number in (1, 2):
            work.steps(12)
            opened, lineage = incremental_backup(store, server)
            assert (lineage.type, lineage.increments) == ("incremental", number)
            backups.append(opened)
        expected = logged_content(server)
    finally:
        server.stop()
    assert run_decryptor("verify", tmp_path / "key", store_folder).count(", well") == 4  # three backups and the archive
    for number, which in ((1, ("--id", backups[1].body.id)), (2, ())):
        decryptor_folder = short_folder / f"chain-{number}"
        command_folder = tmp_path / f"command-{number}"
        run_decryptor("backup", tmp_path / "key", store_folder, decryptor_folder / "data", *which)
        matriarch(
            "restore",
            "--store",
            str(store_folder),
            "--backup",
            backups[number].body.id,
            "--to-directory",
            str(command_folder),
        )
        assert describe_files(decryptor_folder / "data") == describe_files(command_folder)
    copy = start_restored_server(decryptor_folder)
    try:
        assert logged_content(copy) == expected
    finally:
        copy.stop()
    assert_checksums_valid(decryptor_folder / "data")

    manifest = store_folder / backups[1].manifest.key
    manifest.rename(tmp_path / "taken")
    assert f"depends on backup {backups[1].body.id}, whose manifest is missing" in run_decryptor(
        "backup", tmp_path / "key", store_folder, tmp_path / "no", fails=True
    )
    assert "whose manifest is missing" in run_decryptor("verify", tmp_path / "key", store_folder, fails=True)


def describe_files(data: Path) -> dict[str, tuple[int, int, bytes]]:
    """Return each file's mode, time and digest. Comments are ignored in the two files that name their generator."""
    found = {}
    for path in data.rglob("*"):
        text = path.read_bytes() if path.is_file() else b""
        facts = path.stat()
        mtime = 0 if path.is_dir() else int(facts.st_mtime)
        if path.name in ("pg_hba.conf", "postgresql.auto.conf"):
            text = b"\n".join(sorted(line for line in text.splitlines() if line[:1] != b"#"))
            mtime = 0
        if path.name == "recovery.signal":
            mtime = 0
        found[str(path.relative_to(data))] = (facts.st_mode, mtime, hashlib.sha256(text).digest())
    return found
