"""Only the folders of commands that have ended are removed."""

import os
import shutil
import subprocess
import sys

import pytest

from dev.host import PROJECT
from matriarch.common.scratch_folder import MARKER, ScratchFolder, remove_abandoned, scratch_folder

_ABANDON = """
import os, pathlib, sys
from matriarch.common.scratch_folder import ScratchFolder
folder = ScratchFolder(pathlib.Path(sys.argv[1]))
(folder.path / "data").mkdir()
(folder.path / "data" / "rows").touch()
os._exit(0)
"""


@pytest.fixture
def abandoned(tmp_path):
    environment = {"PYTHONPATH": str(PROJECT / "operator")}
    subprocess.run([sys.executable, "-c", _ABANDON, tmp_path], env=environment, check=True, timeout=60)
    (folder,) = tmp_path.iterdir()
    return folder


def test_a_new_folder_replaces_an_abandoned_one_but_not_one_in_use(tmp_path, abandoned):
    with scratch_folder(tmp_path) as first, scratch_folder(tmp_path) as second:
        assert set(tmp_path.iterdir()) == {first, second}
    assert not any(tmp_path.iterdir())


def test_what_is_not_ours_stays(tmp_path, abandoned):
    shutil.copytree(abandoned, tmp_path / "matriarch-saved")
    (tmp_path / "matriarch-backups").mkdir()
    (tmp_path / "matriarch-file").touch()
    (tmp_path / "matriarch-pipe").mkdir()
    os.mkfifo(tmp_path / "matriarch-pipe" / MARKER)
    (tmp_path / "elsewhere").mkdir()
    abandoned.symlink_to(abandoned.rename(tmp_path / "elsewhere" / abandoned.name))
    ScratchFolder(tmp_path).keep()
    before = set(tmp_path.rglob("*"))
    remove_abandoned(tmp_path)
    assert set(tmp_path.rglob("*")) == before


def test_a_link_in_an_abandoned_folder_is_not_followed(tmp_path, abandoned):
    live = tmp_path / "live"
    live.mkdir()
    (live / "table").touch()
    (abandoned / "link").symlink_to(live)
    (abandoned / "data" / "link").symlink_to(live)
    remove_abandoned(tmp_path)
    assert set(tmp_path.rglob("*")) == {live, live / "table"}
