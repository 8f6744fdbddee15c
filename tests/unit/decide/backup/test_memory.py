"""The default memory limit of a physical backup."""

import pytest

from matriarch.decide.backup.memory import backup_memory

KILLED = {"spec": {"method": "physical"}, "status": {"error": {"reason": "OutOfMemory"}}}


def physical(files):
    return {"spec": {"method": "physical"}, "status": {"physical": {"files": files}}}


@pytest.mark.parametrize(
    ("backups", "volume", "expected"),
    [
        ([], 1 << 30, "320Mi"),
        ([], 2 << 40, "832Mi"),
        ([physical(256_000)], 0, "1320Mi"),
        ([{"spec": {}, "status": {"tables": 10_000}}], 0, "710Mi"),
        ([KILLED, KILLED], 0, "1280Mi"),
        ([KILLED] * 20, 0, "5120Mi"),
        ([physical(256_000), KILLED, physical(256)], 0, "321Mi"),
    ],
)
def test_memory_follows_the_number_of_files(backups, volume, expected):
    assert backup_memory(backups, volume) == expected
