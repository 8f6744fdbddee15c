"""A recovery that names no backup or cluster folder finds a base backup from before its target."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, RecoverTask, RecoveryTarget, VerifyTask
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import LocalStore, StoreSpec
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    CLUSTER,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.archive.volumes import UID, inspect_volume, volume_in
from tests.postgres.backup import commands
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.commands import matriarch
from tests.postgres.backup.physbed import physical_backup

pytestmark = pytest.mark.timeout(240)


def test_target_before_the_newest_backup_selects_an_older_backup(
    tools: Path, short_folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    place = short_folder / "un"
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    (tmp_path / "store").mkdir()
    archiver = Archiver.create(
        place / ARCHIVER_DIR, StoreSpec(local=LocalStore(path=str(tmp_path / "store"))), server.folder / "data"
    )
    configure_archiving(server, archiver, "track_commit_timestamp = on")
    archiver.start()
    server.start()
    try:
        # Rows 0 to 6 are committed between the two backups, and row 7 after the second.
        server.sql("CREATE TABLE marks (n int)")
        first_backup = physical_backup(archiver.store, server).body.name
        server.sql(*(f"INSERT INTO marks VALUES ({n})" for n in range(6)))
        server.sql("SELECT pg_create_restore_point('half')")
        ((before_commit,),) = server.sql("INSERT INTO marks VALUES (6) RETURNING pg_current_wal_insert_lsn()::text")
        ((lsn,),) = server.sql("SELECT pg_current_wal_insert_lsn()::text")
        second_backup = physical_backup(archiver.store, server).body.name
        server.sql("INSERT INTO marks VALUES (7)")
        server.sql("SELECT pg_switch_wal()")
        xids = dict(server.sql("SELECT n, xmin::text FROM marks"))
        ((commit_time_of_3,),) = server.sql("SELECT pg_xact_commit_timestamp(xmin) FROM marks WHERE n = 3")
        wait_until(lambda: not pending_wal_files(server), "all is archived")
    finally:
        server.stop()
        archiver.stop()

    def run_job(spec: JobSpec) -> Result:
        return asyncio.run(Job(spec, archiver.config.key_folder).run())

    # The verification Job chooses the backup, and the recovery Job reaches the target from it.
    for target, expected_backup, expected_rows in (
        (RecoveryTarget(kind="xid", value=xids[3]), first_backup, 4),
        (RecoveryTarget(kind="name", value="half"), first_backup, 6),
        (RecoveryTarget(kind="lsn", value=before_commit), first_backup, 6),
        (RecoveryTarget(kind="lsn", value=lsn), first_backup, 7),
        (RecoveryTarget(kind="xid", value=xids[7]), second_backup, 8),
    ):
        parent_store = StoreSpec(local=LocalStore(path=str(tmp_path)))
        job_fields: dict[str, Any] = {"cluster": CLUSTER, "store": parent_store, "keys": ("k",)}
        checked = run_job(JobSpec(task="verify", verify=VerifyTask(method="physical", moment=target), **job_fields))
        assert checked.ok, checked.message
        assert checked.backup is not None
        assert (checked.backup.name, checked.backup.folder) == (expected_backup, "store"), target
        job_fields["store"] = parent_store.below("store")  # the recovery Job gets the folder that was found
        assert [first_backup in warning for warning in checked.warnings] == ([True] if target.kind == "name" else [])
        volume = volume_in(place)
        recover = RecoverTask(backup=expected_backup, restore_id=UID, volume=str(volume), moment=target)
        result = run_job(JobSpec(task="recover", recover=recover, **job_fields))
        assert result.ok, result.message
        assert inspect_volume(volume)[0] == list(range(expected_rows))

    # The command makes the same choice.
    args = ["--store", str(tmp_path / "store"), "--wal-archive", "--to-directory"]
    output = matriarch("restore", *args, str(place / "half"), "--target-name", "half", stderr=True)
    assert f"the restore uses {first_backup}" in output
    for option, value in (("xid", xids[3]), ("time", commit_time_of_3.isoformat()), ("lsn", lsn)):
        assert first_backup in matriarch("restore", *args, str(place / option), f"--target-{option}", value), option
    monkeypatch.setattr(commands, "KEY", Kek.of(b"o" * 32))
    assert "WrongKey" in matriarch("restore", *args, str(place / "no"), code=1), "the error must give the cause"


def test_accepted_suspect_backup_is_used_only_if_no_good_one_is_known_to_reach_the_target(
    tools: Path, short_folder: Path, tmp_path: Path
) -> None:
    place = short_folder / "su"
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    (tmp_path / "store").mkdir()
    archiver = Archiver.create(
        place / ARCHIVER_DIR, StoreSpec(local=LocalStore(path=str(tmp_path / "store"))), server.folder / "data"
    )
    configure_archiving(server, archiver, "track_commit_timestamp = on")
    archiver.start()
    server.start()
    try:
        # A damaged page makes the first backup suspect.
        server.sql("CREATE TABLE marks (n int)", "CREATE TABLE broken AS SELECT generate_series(1, 10000)")
        server.sql("CHECKPOINT")
        (table_file,) = server.sql("SELECT pg_relation_filepath('broken')")[0]
        with (server.folder / "data" / table_file).open("r+b") as file:
            file.seek(8192 + 4000)  # the middle of the second page
            file.write(bytes([file.read(1)[0] ^ 0xFF]))
        suspect = physical_backup(archiver.store, server).body
        assert suspect.suspect

        # Only that backup precedes row 1. A good backup precedes row 3.
        server.sql("DROP TABLE broken", "INSERT INTO marks VALUES (1)", "SELECT pg_create_restore_point('half')")
        ((xid, commit_time),) = server.sql("SELECT xmin::text, pg_xact_commit_timestamp(xmin) FROM marks")
        ((lsn,),) = server.sql("SELECT pg_current_wal_insert_lsn()::text")
        server.sql("SELECT pg_switch_wal()", "INSERT INTO marks VALUES (2)")
        good = physical_backup(archiver.store, server).body.name
        server.sql("INSERT INTO marks VALUES (3)", "SELECT pg_switch_wal()")
        ((later_xid,),) = server.sql("SELECT xmin::text FROM marks WHERE n = 3")
        wait_until(lambda: not pending_wal_files(server), "all is archived")
    finally:
        server.stop()
        archiver.stop()

    args = ["--store", str(tmp_path / "store"), "--wal-archive", "--accept-suspect", "--to-directory"]
    uses_suspect = {}
    for option, value in (("xid", xid), ("name", "half"), ("time", commit_time.isoformat()), ("lsn", lsn)):
        output = matriarch("restore", *args, str(place / option), f"--target-{option}", value)
        uses_suspect[option] = suspect.name in output
    assert uses_suspect == dict.fromkeys(("xid", "name", "time", "lsn"), True)
    assert good in matriarch("restore", *args, str(place / "later"), "--target-xid", later_xid), "prefer the good one"
    assert good in matriarch("restore", *args, str(place / "latest")), "prefer the good backup"
