"""SQLite URLs as Prisma's users write them."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.common.database_url import sqlite_path
from matriarch.common.errors import Refused


@pytest.mark.parametrize(
    ("url", "path"),
    [
        ("file:./dev.db", "dev.db"),
        ("file:dev.db?connection_limit=1&socket_timeout=5", "dev.db"),
        (' "file:./dev.db"\n', "dev.db"),
        ("file:/data/app.db", "/data/app.db"),
        ("file:///data/app.db", "/data/app.db"),
        ("file:~/app.db", str(Path.home() / "app.db")),
        ("file:./my%20app.db", "my app.db"),
        ("file:./100%25.db", "100%25.db"),
    ],
)
def test_path(url: str, path: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "my app.db").touch()
    assert sqlite_path(url) == tmp_path / path


@pytest.mark.parametrize("url", ["file:", "file::memory:", "sqlite:///:memory:", "postgresql://db/app"])
def test_url_without_a_file_is_refused(url: str) -> None:
    with pytest.raises(Refused):
        sqlite_path(url)
