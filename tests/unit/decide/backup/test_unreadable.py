"""Which Backups a replaced key affects, and which one is taken again."""

import pytest

from matriarch.decide.backup.outcome import UNRESTORABLE
from matriarch.decide.backup.record import BackupRecord
from matriarch.decide.backup.unreadable import MARK, backup_to_repeat, find_unopened


def backup(hour, *, key="a", method="logical", mark=None):
    resource = {
        "metadata": {"name": str(hour), "annotations": {UNRESTORABLE: mark} if mark else {}},
        "spec": {"method": method},
        "status": {"phase": "Complete", "keyId": key, "finishedAt": f"2026-03-01T{hour:02}:00:00Z"},
    }
    return BackupRecord.parse(resource)


@pytest.mark.parametrize(
    ("keys", "missing", "unopened"),
    [
        pytest.param("aab", {}, "", id="rotated"),
        pytest.param("aab", {"a": 30}, "01", id="replaced"),
        pytest.param("aab", {"a": 1}, "1", id="written during the rotation"),
        pytest.param("abcdefg", dict.fromkeys("bcdef", 1), "012345", id="more keys than a check reports"),
    ],
)
def test_counts_identify_the_unopened_backups(keys, missing, unopened):
    backups = [backup(hour, key=key) for hour, key in enumerate(keys)]
    assert find_unopened(backups, missing) == set(unopened)


@pytest.mark.parametrize(
    ("backups", "repeated"),
    [
        ([backup(0, mark="A drill failed.")], None),
        ([backup(0, mark=MARK), backup(1, mark=MARK)], 1),
        ([backup(0, mark=MARK), backup(1, method="physical")], None),
        ([backup(0, mark=MARK, method="physical"), backup(1)], 0),
    ],
)
def test_unreadable_backup_is_repeated_until_a_good_one_follows(backups, repeated):
    assert backup_to_repeat(backups) == (None if repeated is None else backups[repeated])
