"""The default memory limit of a physical backup."""

import pytest

from matriarch.decide.backup.memory import backup_memory

KILLED = {"spec": {"method": "physical"}, "status": {"error": {"reason": "OutOfMemory"}}}


def physical(files):
    return {"spec": {"method": "physical"}, "status": {"physical": {"files": files}}}


@pytest.mark.parametrize(
    ("backups", "volume", "expected"),
    [
        ([], 1 << 30, "192Mi"),
        ([], 2 << 40, "704Mi"),
        ([physical(256_000)], 0, "1192Mi"),
        ([{"spec": {}, "status": {"tables": 10_000}}], 0, "582Mi"),
        ([KILLED, KILLED], 0, "768Mi"),
        ([KILLED] * 20, 0, "3072Mi"),
        ([physical(256_000), KILLED, physical(256)], 0, "193Mi"),
    ],
)
def test_memory_follows_the_number_of_files(backups, volume, expected):
    assert backup_memory(backups, volume) == expected
