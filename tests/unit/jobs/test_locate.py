"""Choosing a restore point and the members' backups from a store."""

import secrets
import time

import pytest

from matriarch.backup.postgresql.wal_archive.key_rotation import rotate
from matriarch.backup.postgresql.wal_archive.point_records import expire_records, list_records
from matriarch.common.errors import Refused
from matriarch.jobs.locate_spec import LocateTask
from matriarch.repository.catalog import read_catalog
from matriarch.repository.crypto.keys import Kek
from tests.unit.support.member_folders import SHARDS, MemberFolders, minutes_ago, position
from tests.unit.support.stored_backups import KEY, SYSTEM


@pytest.fixture
def store(tmp_path):
    folders = MemberFolders(tmp_path)
    for member in SHARDS:
        folders.back_up(member, resource=f"nightly-{member}-20260301020000")
        folders.archive(member, 2, 3, 4, 5)
    return folders


def locate(store, **task):
    return store.run(LocateTask(**task)).located


def refusal(store, **task):
    with pytest.raises(Refused) as raised:
        locate(store, **task)
    return raised.value.reason


def test_a_point_has_the_shards_of_its_time_and_backups_from_before_it(store):
    store.record("early", 30, 3, ("co", "s1"))
    later_backup = store.back_up("s1", 4)
    store.record("late", 10, 5)
    latest = locate(store)
    earlier = locate(store, time=minutes_ago(11))
    assert (latest.name, len(latest.sources), latest.sources[1].split()[2]) == ("late", 3, later_backup)
    assert (earlier.name, len(earlier.sources)) == ("early", 2)
    assert later_backup not in earlier.sources[1]
    assert locate(store, name="early") == earlier
    assert refusal(store, time=minutes_ago(31)) == "TargetTooEarly"
    assert refusal(store, name="typo", shards=2) == "BackupNotFound"


def test_missing_wal_takes_a_restore_back_by_one_point_but_not_far(store):
    store.record("whole", 30, 5)
    store.record("abandoned", 29, 6)
    assert locate(store).name == "whole"
    store.record("after-the-gap", 1, 7)
    assert refusal(store) == "WalMissing"
    assert refusal(store, shard=position("s2", 7)) == "WalMissing"


def test_a_later_cluster_of_the_same_name_is_not_guessed(store):
    store.record("point", 1, 3)
    store.back_up("co", system="7000000000000000002")
    assert refusal(store) == "BackupAmbiguous"
    assert locate(store, folder=f"prod/orders-co-{SYSTEM}").name == "point"


def test_an_unencrypted_record_is_not_trusted(store):
    store.record("point", 1, 3, keys=())
    assert refusal(store) == "Unencrypted"


def test_a_backup_without_a_record_needs_the_number_of_its_shards(store):
    store.back_up("co", 4, resource="unfinished-co")
    found = locate(store, shards=2)
    assert (found.name, len(found.sources), found.pages) == ("nightly-20260301020000", 3, 0)
    assert locate(store, shards=2, name=f"{found.name}-2").sources == found.sources
    assert [refusal(store, shards=count) for count in (None, 1, 3)] == ["BackupNotFound", "BadSpec", "BackupNotFound"]


def test_the_active_writer_with_the_newest_archive_is_chosen(tmp_path):
    store = MemberFolders(tmp_path)
    for writer in ("w1", "w2", "w3"):
        store.back_up(writer)
        time.sleep(0.02)
        store.archive(writer, 2, 3)
    assert locate(store).sources[0].startswith("w1")
    store.record("writers", 5, 0, ("w1", "w2"))
    assert locate(store).sources[0].startswith("w2")


def test_the_largest_cluster_fits_a_result(tmp_path):
    store = MemberFolders(tmp_path, "n" * 63)
    members = ("co", *(f"s{n + 1}" for n in range(32)))
    for member in members:
        store.back_up(member)
        store.archive(member, 2)
    store.record("p" * 63, 1, 2, members, spec={"large": secrets.token_hex(4000)})
    assert len(locate(store).sources) == 33


def test_records_expire_with_the_oldest_backup(store):
    for name, days in (("a", 3), ("b", 2), ("c", 0.1), ("d", 0)):
        store.record(name, days * 1440, 3)
    folder = store.folder("co")
    expire_records(folder, read_catalog(folder))
    assert [name.point for name in list_records(folder).values()] == ["b", "c", "d"]


def test_a_rotated_key_opens_the_records(tmp_path):
    store = MemberFolders(tmp_path)
    new = Kek.of(b"n" * 32)
    store.back_up("w1")
    store.record("writers", 5, 0, ("w1",))
    rotate(store.folder("w1"), [KEY], new)
    assert store.run(LocateTask(), (new,)).located.name == "writers"
