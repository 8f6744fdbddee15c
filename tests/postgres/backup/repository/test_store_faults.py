"""Whole operations on a real S3 server, with a fault at each of their requests.

A transient fault has no visible effect. After a lasting fault or a denial, the operation fails with one of
Matriarch's reasons. Every listed backup is then intact, earlier backups remain, and the next run completes the work.
"""

from __future__ import annotations

import filecmp
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.load import loader
from matriarch.backup.postgresql.recovery import unpacking
from matriarch.backup.postgresql.wal_archive import key_rotation
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.repository import catalog, expire, manifest_reader, names
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.names import BackupName
from matriarch.repository.spec import Retention
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.s3 import S3
from tests.postgres.backup.bed import KEY, ROLES, Postgres, make_backup, restore_backup
from tests.postgres.backup.faultbed import ProxiedPrefix, count_requests, fault_rounds, proxy
from tests.postgres.backup.faultproxy import TRANSIENT, Fault, FaultProxy
from tests.postgres.backup.physbed import physical_backup, physical_restore

__all__ = ["proxy"]

NEW = Kek.of(b"n" * 32)
PHYSICAL = ("physical backup", "physical restore", "verify physical")


@pytest.fixture(scope="module")
def tiny(tools: Path, short_folder: Path) -> Iterator[Postgres]:
    """A server with one small database."""
    server = Postgres(short_folder / "tiny")
    try:
        server.create().sql(*ROLES, "CREATE DATABASE app OWNER app")
        server.sql("CREATE TABLE t AS SELECT g, md5(g::text) AS m FROM generate_series(1, 2000) g", database="app")
        yield server
    finally:
        server.stop()


@dataclass(frozen=True, slots=True)
class Bed:
    """The source server, and prefixes with backups that each round copies."""

    logical: ProxiedPrefix  # has three backups
    physical: ProxiedPrefix  # has one backup
    tiny: Postgres
    folder: Path


@pytest.fixture(scope="module")
def origins(tiny: Postgres, s3server: S3Server, tmp_path_factory: pytest.TempPathFactory) -> Bed:
    folder = tmp_path_factory.mktemp("faults")
    no_proxy = FaultProxy(s3server, 0)
    several = ProxiedPrefix(no_proxy, s3server, folder, f"{folder.name}-l")
    for _ in range(3):
        make_backup(several.direct, tiny)
    one = ProxiedPrefix(no_proxy, s3server, folder, f"{folder.name}-p")
    physical_backup(one.direct, tiny)
    return Bed(several, one, tiny, folder)


def verify(store: Store, *keys: Kek) -> list[str]:
    """Verify every listed backup in full, and return their IDs, newest first."""
    store_catalog = catalog.read_catalog(store)
    for broken in store_catalog.broken:
        raise broken.error
    for manifest in store_catalog.manifests:
        opened = manifest_reader.open_manifest(store, manifest, keys or (KEY,))
        if manifest.body.kind == "logical":
            loader.check_object(store, opened, ProgressTracker(), StopFlag())
        else:
            unpacking.verify(store, opened, ProgressTracker(), StopFlag(), keys=keys or (KEY,))
    ids = [m.body.id for m in store_catalog.manifests]
    assert len(set(ids)) == len(ids), "two manifests of one backup"
    return ids


@dataclass
class Round:
    """One run of an operation under its own prefix, and the state that its check needs."""

    bed: Bed
    place: ProxiedPrefix
    before: list[str]
    folder: Path  # for this round alone
    name: BackupName
    target: Postgres


def refusal_reason(text: str) -> str:
    return "CredentialsRefused" if " was denied " in text else text


def back_up(r: Round, store: S3) -> None:
    assert make_backup(store, r.bed.tiny, task={"name": str(r.name)}).body.id == r.name.id


def back_up_physically(r: Round, store: S3) -> None:
    backup = physical_backup(store, r.bed.tiny, chosen=r.name)
    assert names.is_attempt_of(backup.manifest.name, r.name)


def check_backup_added(r: Round, ids: list[str], completed: bool) -> None:
    new = ids[: len(ids) - len(r.before)]
    assert ids[len(new) :] == r.before
    assert len(new) == 1 if completed else len(new) <= 1
    for backup_id in new:
        assert backup_id.startswith(r.name.id)  # a physical backup's ID has a suffix for the attempt
    for entry in (*r.place.direct.list("logical"), *r.place.direct.list("physical")):
        # An attempt that lost the store may leave objects. The sweeper finds them by its marker.
        assert any(i in entry.key for i in (*r.before, r.name.id)), entry.key


def retain(r: Round, store: S3) -> None:
    result = expire.retain(store, (KEY,), Retention(count=1), None)
    if result.frozen is not None:  # a manifest that cannot be read stops all deletion
        raise Refused(result.frozen, reason=refusal_reason(result.frozen))


def check_newest_kept(r: Round, ids: list[str], completed: bool) -> None:
    assert ids[0] == r.before[0]
    assert ids == r.before[:1] if completed else set(ids) <= set(r.before)


def rotate(r: Round, store: S3) -> None:
    result = key_rotation.rotate(store, [KEY], NEW)
    for holder in result:  # a backup that cannot be rotated reports an error, and the others continue
        if holder.error:
            raise Refused(holder.error, reason=refusal_reason(holder.error))
    assert len(result) == len(r.before)


def check_both_keys_work(r: Round, ids: list[str], completed: bool) -> None:
    assert ids == r.before
    if completed:
        assert verify(r.place.direct, NEW) == ids


def restore(r: Round, store: S3) -> None:
    restore_backup(store, r.target, amcheck=False, restore_id=r.name.id)


def check_database_restored(r: Round, ids: list[str], completed: bool) -> None:
    assert ids == r.before
    if completed:
        assert r.target.dump("app") == r.bed.tiny.dump("app")
        r.target.sql('DROP DATABASE "app" WITH (FORCE)')
    else:
        assert r.target.databases() == ["postgres"]


def restore_physically(r: Round, store: S3) -> None:
    physical_restore(store, r.folder / "data")


def check_files_restored(r: Round, ids: list[str], completed: bool) -> None:
    assert ids == r.before
    if completed:
        if not (good := r.bed.folder / "good").exists():
            physical_restore(r.place.direct, good)
        files = [str(p.relative_to(good)) for p in good.rglob("*") if p.is_file()]
        assert len(files) > 100
        assert filecmp.cmpfiles(good, r.folder / "data", files, shallow=False)[1:] == ([], [])
        shutil.rmtree(r.folder / "data")
    else:
        assert not (r.folder / "data").exists()


def verify_all(r: Round, store: S3) -> None:
    verify(store)


def check_unchanged(r: Round, ids: list[str], completed: bool) -> None:
    assert ids == r.before


Work = Callable[[Round, S3], None]
Check = Callable[[Round, list[str], bool], None]

OPERATIONS: dict[str, tuple[Work, Check, int]] = {  # the last value is the number of rounds in the short test
    "logical backup": (back_up, check_backup_added, 14),
    "physical backup": (back_up_physically, check_backup_added, 4),
    "expiry": (retain, check_newest_kept, 20),
    "rotation": (rotate, check_both_keys_work, 14),
    "restore": (restore, check_database_restored, 4),
    "physical restore": (restore_physically, check_files_restored, 3),
    "verify": (verify_all, check_unchanged, 12),
    "verify physical": (verify_all, check_unchanged, 4),
}


@pytest.fixture
def new_round(
    origins: Bed, proxy: FaultProxy, tmp_path: Path, target: Postgres, request: pytest.FixtureRequest
) -> Callable[[str], Round]:
    created: list[ProxiedPrefix] = []

    def make(operation: str) -> Round:
        origin = origins.physical if operation in PHYSICAL else origins.logical
        place = origin.copied(f"{tmp_path.name}-{len(created)}")
        place.proxy = proxy
        created.append(place)
        before = [m.body.id for m in catalog.read_catalog(place.direct).manifests]
        # Truncated to milliseconds, as in a task.
        name = names.parse(str(BackupName(datetime.now(UTC), names.new_id())))
        assert name is not None
        folder = tmp_path / str(len(created))
        folder.mkdir()
        return Round(origins, place, before, folder, name, target)

    return make


def run_without_faults(operation: str, new_round: Callable[[str], Round]) -> int:
    """Run and check the operation, and return the number of its requests."""
    work, check, _ = OPERATIONS[operation]
    good = new_round(operation)
    requests = count_requests(good.place, lambda: work(good, good.place.proxied()))
    check(good, verify(good.place.direct), True)
    print(f"{operation}: {requests} requests")
    return requests


def run_with_transient_faults(operation: str, new_round: Callable[[str], Round], share: int | None) -> None:
    work, check, _ = OPERATIONS[operation]
    faulted = 0
    for at, fault in fault_rounds(run_without_faults(operation, new_round), TRANSIENT, share):
        r = new_round(operation)
        r.place.proxy.inject(at, fault)
        try:
            work(r, r.place.proxied())
        except Exception as error:
            raise AssertionError(f"request {at} ({r.place.proxy.faulted}) of {operation}: {fault}") from error
        faulted += len(r.place.proxy.faulted)
        hit = [str(s) for s in r.place.proxy.faulted]
        r.place.proxy.clear_faults()
        print(at, fault.name, *hit)
        check(r, verify(r.place.direct), True)
    assert faulted >= 1


def run_with_lasting_faults(operation: str, new_round: Callable[[str], Round], share: int | None) -> None:
    work, check, _ = OPERATIONS[operation]
    faults = (Fault.DENIED, Fault.SLOW_DOWN, Fault.RESET, Fault.LOST)
    for at, fault in fault_rounds(run_without_faults(operation, new_round), faults, share):
        r = new_round(operation)
        r.place.proxy.inject(at, fault, persistent=fault is not Fault.DENIED)
        completed = True
        reason = None
        try:
            work(r, r.place.proxied())
        except MatriarchError as error:
            completed = False
            reason = getattr(error, "reason", "")
        allowed = (None, "CredentialsRefused" if fault is Fault.DENIED else "StoreUnavailable")
        assert reason in allowed, (at, fault, r.place.proxy.faulted)
        hit = [str(s) for s in r.place.proxy.faulted]
        r.place.proxy.clear_faults()
        print(at, fault.name, completed, *hit[:1])
        check(r, verify(r.place.direct), completed)
        if not completed or "backup" in operation:  # retry under the same name; a complete backup is only reported
            work(r, r.place.proxied())
            check(r, verify(r.place.direct), True)


@pytest.mark.parametrize("operation", OPERATIONS)
def test_operation_survives_a_transient_fault(operation: str, new_round: Callable[[str], Round]) -> None:
    run_with_transient_faults(operation, new_round, OPERATIONS[operation][2])


@pytest.mark.parametrize("operation", OPERATIONS)
def test_operation_fails_cleanly_on_a_lasting_fault(operation: str, new_round: Callable[[str], Round]) -> None:
    run_with_lasting_faults(operation, new_round, -(-OPERATIONS[operation][2] // 2))


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("operation", OPERATIONS)
def test_every_fault_at_every_request(operation: str, new_round: Callable[[str], Round]) -> None:
    run_with_transient_faults(operation, new_round, None)
    run_with_lasting_faults(operation, new_round, None)


def test_a_manifest_whose_answer_was_lost_is_not_written_twice(new_round: Callable[[str], Round]) -> None:
    """This is the worst case: the manifest is stored, but its writer gets no confirmation."""
    for fault in (Fault.LATE_ERROR, Fault.LOST, Fault.STALLED):
        r = new_round("logical backup")
        r.place.proxy.inject(1, fault, matching=lambda q: q.method == "PUT" and "/manifests/" in q.target)
        back_up(r, r.place.proxied())
        assert len(r.place.proxy.faulted) == 1
        check_backup_added(r, verify(r.place.direct), True)
