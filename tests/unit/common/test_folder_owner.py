"""What root creates in another user's folder belongs to that user."""

import errno
import os

import pytest

from matriarch.common.folder_owner import inherit_owner, make_folder, open_file, pass_owner_down, write_file

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files to another user")
USER = (1234, 2345)
ROOT = (0, 0)


def owner(path):
    return path.lstat().st_uid, path.lstat().st_gid


@pytest.fixture
def folder(tmp_path):
    path = tmp_path / "application"
    path.mkdir()
    os.chown(path, *USER)
    return path


@pytest.fixture
def outside(tmp_path):
    path = tmp_path / "outside"
    path.write_text("root's")
    return path


def test_new_folders_and_files_get_the_owner(folder):
    make_folder(folder / "a/b", 0o700)
    write_file(folder / "a/b/file", b"data")
    assert [owner(path) for path in folder.rglob("*")] == [USER] * 3
    assert (folder / "a/b").stat().st_mode & 0o777 == 0o700


def test_existing_ones_keep_theirs(folder):
    (folder / "a").mkdir()
    (folder / "file").write_text("longer data")
    make_folder(folder / "a")
    write_file(folder / "file", b"data")
    assert (owner(folder / "a"), owner(folder / "file"), (folder / "file").read_text()) == (ROOT, ROOT, "data")
    with pytest.raises(FileExistsError) as raised:
        open_file(folder / "file", "xb")
    assert raised.value.filename == str(folder / "file")


def test_links_are_not_followed(folder, outside):
    (folder / "symbolic").symlink_to(outside)
    (folder / "hard").hardlink_to(outside)
    (folder / "parent").symlink_to(outside.parent)
    with pytest.raises(OSError, match=os.strerror(errno.ELOOP)):
        write_file(folder / "symbolic", b"data")
    inherit_owner(folder / "symbolic")
    inherit_owner(folder / "hard")
    pass_owner_down(folder)
    assert (owner(outside), owner(outside.parent), outside.read_text()) == (ROOT, ROOT, "root's")


def test_a_tree_gets_the_owner_of_its_top(folder):
    (folder / "base/5").mkdir(parents=True)
    (folder / "base/5/1259").touch()
    pass_owner_down(folder)
    assert [owner(path) for path in folder.rglob("*")] == [USER] * 3


def test_a_file_system_without_owners_is_still_written(folder, monkeypatch):
    def refuse(*_):
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(os, "fchown", refuse)
    make_folder(folder / "a")
    write_file(folder / "file", b"data")
    assert (folder / "file").read_text() == "data"
