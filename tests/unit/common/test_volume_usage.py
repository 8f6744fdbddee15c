"""A directory volume is measured by its files and its PVC, and guarded by its disk's free space."""

from __future__ import annotations

import os
import shutil

import pytest

from matriarch.common.volume_usage import VolumeMeter, is_shared_mount
from matriarch.decide.instance.disk_space import GB, MB, Space, should_recreate_ballast, update_space


def test_a_real_directory(tmp_path):
    (tmp_path / "base").mkdir()
    (tmp_path / "base" / "table").write_bytes(os.urandom(4 * MB))
    (tmp_path / "upgraded").hardlink_to(tmp_path / "base" / "table")
    (tmp_path / "loop").symlink_to(tmp_path)
    meter = VolumeMeter(tmp_path)
    disk = shutil.disk_usage(tmp_path)
    used, size = meter.usage(16 * MB)
    assert (used, size) == (pytest.approx(4 * MB, rel=0.05), 16 * MB)
    assert meter.usage(MB) == (used, used)
    assert meter.usage(disk.total)[0] == pytest.approx(disk.used, abs=GB)
    assert VolumeMeter(tmp_path / "absent").usage(MB) is None


@pytest.mark.parametrize(
    ("root", "kind", "shared"), [("/", "xfs", False), ("/opt/pvc-1", "ext4", True), ("/", "nfs4", True)]
)
def test_mounts(root, kind, shared):
    mounts = f"1 0 8:1 / / rw - overlay overlay rw\n2 1 8:2 {root} /data rw shared:1 - {kind} source rw\n"
    assert is_shared_mount(mounts, "/data") is shared


@pytest.mark.parametrize(
    ("claim", "used", "size"), [(0, None, 250), (10, GB, 10), (500, GB, 250), (10, 30 * GB, 40), (10, None, 250)]
)
def test_the_size_behind_the_wal_limits(claim, used, size):
    assert Space(250 * GB, 50 * GB, claim_bytes=claim * GB, directory_bytes=used).size_bytes == size * GB


def test_only_a_full_disk_stops_writes():
    outgrown = Space(claim_bytes=GB, directory_bytes=5 * GB)
    assert not update_space(outgrown, 250 * GB, 50 * GB, 0).writes_stopped
    assert update_space(Space(claim_bytes=10 * GB, directory_bytes=GB), 250 * GB, GB, 0).writes_stopped


def test_a_ballast_that_was_sized_for_the_disk_shrinks():
    space = Space(250 * GB, 50 * GB, 512 * MB, claim_bytes=GB)
    assert (should_recreate_ballast(space), space.desired_ballast) == (True, GB // 20)
