"""The recovery Job fills a new cluster's first volume from a physical backup and its archive, even if it is killed."""

from __future__ import annotations

import hashlib
import json
import os
import random
import signal
import subprocess
import sys
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from matriarch.common.architecture import process_architecture
from matriarch.common.reasons import Reason
from matriarch.jobs.result import exit_code
from matriarch.jobs.spec import Exit, RecoveryTarget, WalPoint
from matriarch.postgres.lsn import parse_lsn
from matriarch.postgres.restore_marker import MARK, restored_by
from matriarch.repository.ownership import OWNER
from matriarch.repository.spec import LocalStore, StoreSpec
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.archive.volumes import UID, World, inspect_volume, volume_in
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import building_unlogged_index, physical_backup

pytestmark = pytest.mark.timeout(240)

ROWS = 24
ROWS_AT_HALF = 12  # committed before the restore point `half`
COMMIT_TIME_TOLERANCE = timedelta(milliseconds=5)


@pytest.fixture(scope="module")
def world(tools: Path, short_folder: Path, tmp_path_factory: pytest.TempPathFactory) -> World:
    """An archive with a backup, half of the rows, the restore point `half`, a failover, and the other rows."""
    place = short_folder / "rec"
    stored = tmp_path_factory.mktemp("store")
    place.mkdir()
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    store = StoreSpec(local=LocalStore(path=str(stored)))
    archiver = Archiver.create(place / ARCHIVER_DIR, store, server.folder / "data")
    configure_archiving(server, archiver, "track_commit_timestamp = on", "max_prepared_transactions = 5")
    archiver.start()
    server.start()
    try:
        server.sql("CREATE TABLE marks (n int)")
        server.sql("CREATE TABLE bulk AS SELECT repeat(md5(g::text), 30) AS t FROM generate_series(1, 100000) g")
        server.sql("VACUUM FREEZE bulk")  # so that one of its packs never changes afterwards
        with building_unlogged_index(server, place / "built"):
            opened = physical_backup(archiver.store, server)
        _insert(server, range(ROWS_AT_HALF))
        server.sql("SELECT pg_create_restore_point('half')")
        server.stop()
        (server.folder / "data" / "standby.signal").touch()  # looks like a failover in the WAL
        server.start()
        server.sql("SELECT pg_promote()")
        _insert(server, range(ROWS_AT_HALF, ROWS))
        commits = dict(server.sql("SELECT n, pg_xact_commit_timestamp(xmin) FROM marks"))
        time.sleep(1.5)  # so that the archive ends more than a second after the last commit
        ((lsn,),) = server.sql("SELECT pg_switch_wal()::text")
        wait_until(lambda: not pending_wal_files(server), "all is archived")
    finally:
        server.stop()
        archiver.stop()
    return World(place, archiver, opened, commits, WalPoint(timeline=2, lsn=lsn))


def _insert(server: Postgres, numbers: range) -> None:
    """Commit each row separately, with distinct commit times."""
    for n in numbers:
        server.sql(f"INSERT INTO marks VALUES ({n})")
        time.sleep(0.02)


def test_random_target_time_restores_exactly_the_earlier_commits(world: World) -> None:
    first_commit = min(world.commits.values())
    last_commit = max(world.commits.values())
    target_time = first_commit + (last_commit - first_commit) * random.random()  # differs on every run
    target = RecoveryTarget(kind="time", value=target_time.isoformat())

    # Without a volume, the Job only checks the target and chooses the backup.
    checked = world.run(target, None)
    assert checked.ok, checked.message
    assert checked.backup is not None
    assert checked.backup.name == world.opened.body.file

    # The recovery reports the last commit that it replayed.
    volume = volume_in(world.place)
    result = world.run(target, volume)
    assert result.ok, result.message
    assert result.recover is not None
    expected = world.until(target_time)
    if expected:
        assert result.recover.last_commit is not None
        reached = datetime.fromisoformat(result.recover.last_commit)
        assert abs(reached - max(world.commits[n] for n in expected)) < COMMIT_TIME_TOLERANCE

    # The volume holds those commits, as a new database system.
    assert sorted(p.name for p in volume.iterdir()) == ["lock", "pgdata"], "the recovery left files behind"
    assert restored_by((volume / "pgdata" / MARK).read_text()) == UID
    marks, server = inspect_volume(volume)
    assert marks == expected
    assert server["stamps"] == len(expected), "commit timestamps must be restored"
    assert server["system"] == result.recover.system_identifier != world.opened.body.origin.system_identifier
    assert (server["timeline"], server["recovering"]) == (result.recover.timeline, False)

    # The same Restore may repeat the Job. Another Restore must not overwrite the volume.
    repeated = world.run(target, volume)  # a Job whose result was lost
    assert repeated.recover == result.recover
    other_restore = world.run(target, volume, restore_id="another")
    assert (other_restore.reason, exit_code(other_restore)) == (Reason.TARGET_NOT_EMPTY, Exit.REFUSED)
    assert inspect_volume(volume)[0] == expected


@pytest.mark.parametrize(
    ("moment", "expected"),
    [
        pytest.param(RecoveryTarget(kind="latest"), range(ROWS), id="latest"),
        pytest.param(RecoveryTarget(kind="name", value="half"), range(ROWS_AT_HALF), id="name"),
        pytest.param(RecoveryTarget(kind="immediate"), range(0), id="immediate"),
        pytest.param(RecoveryTarget(), range(0), id="the backup itself"),
    ],
)
def test_recovery_stops_at_other_kinds_of_target(world: World, moment: RecoveryTarget, expected: range) -> None:
    volume = volume_in(world.place)
    result = world.run(moment, volume)
    assert result.ok, result.message
    assert result.recover is not None
    marks, server = inspect_volume(volume)
    assert marks == list(expected)
    assert server["timeline"] == result.recover.timeline > 1
    physical = world.opened.body.physical
    assert physical is not None
    assert parse_lsn(result.recover.lsn) >= parse_lsn(physical.stop_lsn)


def test_unreachable_target_is_refused_and_nothing_is_written(world: World) -> None:
    backup_end = datetime.fromisoformat(world.opened.body.finished)
    late = datetime.now(UTC) + timedelta(seconds=5)
    early = backup_end - timedelta(seconds=5)
    volume = volume_in(world.place)
    for target, reason in (
        (RecoveryTarget(kind="time", value=late.isoformat()), Reason.TARGET_TOO_LATE),
        (RecoveryTarget(kind="time", value=early.isoformat()), Reason.TARGET_TOO_EARLY),
        (RecoveryTarget(kind="lsn", value="FF/0"), Reason.TARGET_TOO_LATE),
        (RecoveryTarget(kind="lsn", value="0/1"), Reason.TARGET_TOO_EARLY),
        (RecoveryTarget(kind="time", value="2026-13-01T00:00:00Z"), Reason.BAD_SPEC),
    ):
        for destination in (None, volume):
            refused = world.run(target, destination)
            assert (refused.reason, exit_code(refused)) == (reason, Exit.REFUSED), refused.message
    altered = world.run(RecoveryTarget(), volume, manifest_sha256="00" * 32)
    assert (altered.reason, exit_code(altered)) == (Reason.MANIFEST_CORRUPT, Exit.CORRUPT)
    assert [p.name for p in volume.iterdir()] == ["lock"]


def test_corrupt_segment_is_reported_by_name_and_not_retried(world: World) -> None:
    store = world.archiver.store
    segment_key = max(e.key for e in store.list("wal/00000001") if "backup" not in e.key and "partial" not in e.key)
    original = store.get(segment_key)
    assert original is not None
    middle = len(original) // 2
    volume = volume_in(world.place)
    store.delete(segment_key)
    store.put(segment_key, original[:middle] + bytes([original[middle] ^ 1]) + original[middle + 1 :])
    try:
        result = world.run(RecoveryTarget(kind="latest"), volume)
    finally:
        store.delete(segment_key)
        store.put(segment_key, original)
    assert (result.reason, exit_code(result)) == (Reason.OBJECT_CORRUPT, Exit.CORRUPT), result.message
    assert Path(segment_key).name.partition(".")[0] in result.message
    assert "is damaged" in result.message
    assert not (volume / "pgdata").exists()


@pytest.mark.parametrize("how", ["another digit", "no JSON"])
def test_damaged_owner_file_does_not_block_a_restore(world: World, how: str) -> None:
    """By the damaged file, every history file belongs to another system. But the backups record the system too."""
    store = world.archiver.store
    original = store.get(OWNER)
    assert original is not None
    system = world.opened.body.origin.system_identifier.encode()
    other_system = system[:-1] + (b"1" if system.endswith(b"0") else b"0")
    store.delete(OWNER)
    store.put(OWNER, original.replace(system, other_system) if how == "another digit" else b"~" + original[1:])
    try:
        for backup in ("latest", world.opened.body.file):
            checked = world.run(RecoveryTarget(kind="latest"), None, backup=backup)
            assert checked.ok, checked.message
            assert "on timeline 2" in checked.message
    finally:
        store.delete(OWNER)
        store.put(OWNER, original)


def test_target_after_the_last_archived_commit_is_not_reached(world: World) -> None:
    """By the store's clock the archive ends after the target, but the next segment may hold earlier commits."""
    target_time = max(world.commits.values()) + timedelta(seconds=1)
    volume = volume_in(world.place)
    missed = world.run(RecoveryTarget(kind="time", value=target_time.isoformat()), volume)
    assert (missed.reason, exit_code(missed)) == (Reason.TARGET_NOT_REACHED, Exit.REFUSED), missed.message
    assert "committed at 20" in missed.message
    assert not (volume / "pgdata").exists(), "an instance would start on it"


def test_source_wal_position_makes_a_target_after_the_last_commit_reachable(world: World) -> None:
    """The source's primary reported its WAL position after the target time."""
    target_time = max(world.commits.values()) + timedelta(days=1)  # later than all archived WAL
    target = RecoveryTarget(kind="time", value=target_time.isoformat())
    assert world.run(target, None).reason == Reason.TARGET_TOO_LATE
    checked = world.run(target, None, written=world.ended)
    assert checked.ok, checked.message

    volume = volume_in(world.place)
    result = world.run(target, volume, written=world.ended)
    assert result.ok, result.message
    assert result.recover is not None
    assert result.recover.last_commit is not None
    reached = datetime.fromisoformat(result.recover.last_commit)
    assert abs(reached - max(world.commits.values())) < COMMIT_TIME_TOLERANCE
    assert parse_lsn(result.recover.lsn) >= parse_lsn(world.ended.lsn)
    assert inspect_volume(volume)[0] == list(range(ROWS))


def test_commits_after_the_target_are_not_replayed(world: World) -> None:
    """The source kept writing: one commit lies between the target and the WAL position that it reported."""
    commits = sorted(world.commits.items(), key=lambda c: c[1])
    (_, before), (_, after) = commits[-2:]
    volume = volume_in(world.place)
    result = world.run(
        RecoveryTarget(kind="time", value=(before + (after - before) / 2).isoformat()), volume, written=world.ended
    )
    assert result.ok, result.message
    assert inspect_volume(volume)[0] == list(range(ROWS - 1))


def test_killed_recovery_leaves_no_partial_data_directory(world: World) -> None:
    target = RecoveryTarget(kind="latest")
    volume = volume_in(world.place)
    environment = {
        **os.environ,
        "PYTHONPATH": "operator",
        "MATRIARCH_JOB": world.spec(target, volume).to_json(),
        "MATRIARCH_KEY_FOLDER": world.archiver.config.key_folder,
        "MATRIARCH_TERMINATION_LOG": str(volume.with_suffix(".log")),
    }

    # Kill the Job at random times, until a data directory appears.
    kills = 0
    for _ in range(6):
        job = subprocess.Popen(
            [sys.executable, "-m", "matriarch.backup.job"], env=environment, stderr=subprocess.DEVNULL
        )
        with suppress(subprocess.TimeoutExpired):
            job.wait(random.uniform(0.3, 6))
        if job.poll() is None:
            kills += 1
            job.send_signal(signal.SIGKILL)
            job.wait()
        _end_postmaster(volume / "pgdata.new")  # a container ends with its first process
        if (volume / "pgdata").exists():
            break

    # A final run completes the recovery, or finds it complete.
    result = world.run(target, volume)
    assert result.ok, result.message
    assert kills or (volume / "pgdata" / MARK).exists()
    assert inspect_volume(volume)[0] == list(range(ROWS))
    assert result.recover is not None
    assert json.loads((volume / "pgdata" / MARK).read_text())["result"]["timeline"] == result.recover.timeline


def test_in_place_recovery_reuses_existing_data_without_changing_it(world: World) -> None:
    """The Job restores next to the data directory of a crashed server. The agent swaps the directories later."""
    volume = volume_in(world.place)
    initial = world.run(RecoveryTarget(kind="latest"), volume)
    assert initial.ok, initial.message
    (volume / "pgdata" / "postmaster.pid").write_text("1\n")
    (volume / "pgdata.new").mkdir()
    original_digests = _digests(volume / "pgdata")

    # Restore an earlier state beside the existing data.
    target = RecoveryTarget(kind="name", value="half")
    refused = world.run(target, volume, restore_id="other")
    assert refused.reason == Reason.TARGET_NOT_EMPTY, "existing data requires replaces=True"
    result = world.run(target, volume, restore_id="other", replaces=True)
    assert result.ok, result.message
    assert result.recover is not None
    assert result.recover.reused > 50 << 20, "unchanged data was downloaded"
    assert _digests(volume / "pgdata") == original_digests
    assert sorted(p.name for p in volume.iterdir() if p.name.startswith("pgdata")) == [
        "pgdata",
        "pgdata.restored-other",
    ]
    repeated = world.run(target, volume, restore_id="other", replaces=True)
    assert repeated.recover == result.recover, "a repeated Job must report the same result"

    # Swap the directories as the agent would.
    (volume / "pgdata").rename(volume / "pgdata.before-other")
    (volume / "pgdata.restored-other").rename(volume / "pgdata")
    assert inspect_volume(volume)[0] == list(range(ROWS_AT_HALF))


def test_killed_in_place_recovery_leaves_existing_data_unchanged(world: World) -> None:
    volume = volume_in(world.place)
    assert world.run(RecoveryTarget(kind="latest"), volume).ok
    original_digests = _digests(volume / "pgdata")
    target = RecoveryTarget(kind="name", value="half")
    environment = {
        **os.environ,
        "PYTHONPATH": "operator",
        "MATRIARCH_JOB": world.spec(target, volume, restore_id="other", replaces=True).to_json(),
        "MATRIARCH_KEY_FOLDER": world.archiver.config.key_folder,
        "MATRIARCH_TERMINATION_LOG": str(volume.with_suffix(".log")),
    }
    for _ in range(4):
        job = subprocess.Popen(
            [sys.executable, "-m", "matriarch.backup.job"], env=environment, stderr=subprocess.DEVNULL
        )
        with suppress(subprocess.TimeoutExpired):
            job.wait(random.uniform(0.3, 5))
        if job.poll() is None:
            job.send_signal(signal.SIGKILL)
            job.wait()
        _end_postmaster(volume / "pgdata.new")
        assert _digests(volume / "pgdata") == original_digests
        restored = volume / "pgdata.restored-other"
        assert not restored.exists() or restored_by((restored / MARK).read_text()) == "other", (
            "a partial restore looks complete"
        )
    assert world.run(target, volume, restore_id="other", replaces=True).ok
    assert _digests(volume / "pgdata") == original_digests


def _digests(folder: Path) -> dict[str, str]:
    """Return the SHA-256 of each file, by relative path."""
    files = (p for p in folder.rglob("*") if p.is_file())
    return {str(p.relative_to(folder)): hashlib.sha256(p.read_bytes()).hexdigest() for p in files}


def _end_postmaster(pgdata: Path) -> None:
    """Kill the server that a killed Job has left running, if there is one."""
    with suppress(FileNotFoundError, ProcessLookupError, IndexError, ValueError):
        os.kill(int((pgdata / "postmaster.pid").read_text().split()[0]), signal.SIGKILL)
        time.sleep(0.5)


@pytest.mark.parametrize("foreign", [False, True])
def test_a_recovery_on_another_architecture_warns(world: World, monkeypatch: pytest.MonkeyPatch, foreign: bool) -> None:
    made_on = world.opened.manifest.architecture
    assert made_on is not None
    assert made_on == process_architecture()
    if foreign:
        monkeypatch.setattr("platform.machine", lambda: "s390x")
    result = world.run(RecoveryTarget(kind="immediate"), volume_in(world.place))
    assert result.ok, result.message
    assert [made_on in warning for warning in result.warnings] == [True] * foreign
