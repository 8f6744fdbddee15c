"""The results that commands keep for `status`."""

from matriarch.local import last_results


def test_a_result_belongs_to_one_database(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    last_results.save("file:./shop.db", "drill", {"passed": True})
    assert last_results.load(f"file:{tmp_path}/shop.db", "drill") == {"passed": True}
    assert last_results.load("file:./blog.db", "drill") is None


def test_a_missing_home_directory_is_not_created(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("XDG_STATE_HOME")
    monkeypatch.setenv("HOME", str(tmp_path / "missing"))
    last_results.save("file:./shop.db", "drill", {"passed": True})
    assert list(tmp_path.iterdir()) == []
