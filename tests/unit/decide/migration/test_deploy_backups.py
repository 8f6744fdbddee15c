"""Which backup preceded each applied migration."""

from datetime import UTC, datetime

import pytest

from matriarch.decide.migration.deploy_backups import DeployBackup, PendingDeploy, preceding_backups


def at(minute):
    return datetime(2026, 3, 1, 2, minute, tzinfo=UTC)


def backup(name, minute, *pending):
    return DeployBackup(name, at(minute), PendingDeploy.of(pending))


@pytest.mark.parametrize(
    ("backups", "expected"),
    [
        ([backup("x", 0, "1_a", "2_b", "3_c")], "x x x"),
        ([backup("x", 0, "1_a")], "x - -"),  # The later deploys took no backup.
        ([backup("y", 15, "2_b", "3_c"), backup("x", 0, "1_a", "2_b", "3_c")], "x y y"),  # 2_b failed at first.
        ([backup("x", 0, "9_refused")], "- - -"),
        ([backup("x", 40, "4_d")], "- - -"),
        ([backup("x", 0)], "- - -"),  # another tool's deploy
    ],
)
def test_preceding_backups(backups, expected):
    applied = [("1_a", at(10)), ("2_b", at(20)), ("3_c", at(30))]
    links = preceding_backups(applied, backups)
    assert " ".join(links.get(name, "-") for name, _ in applied) == expected


@pytest.mark.parametrize(
    ("name", "version"), [("20250901090000_salary", "20250901090000"), ("V1_2__salary", "V1_2"), ("R__salary", "")]
)
def test_a_manifest_gets_only_the_version(name, version):
    schedule = PendingDeploy.of([name, "other"]).to_schedule()
    assert "salary" not in schedule
    assert PendingDeploy.from_schedule(schedule) == PendingDeploy(version, 2)
