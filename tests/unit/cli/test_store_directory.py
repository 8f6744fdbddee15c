"""A PostgreSQL backup creates a local store's directory, but not in place of an unmounted volume."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.context import StoreAccess


@pytest.mark.parametrize(("path", "created"), [("backups", True), ("empty/backups", False), ("absent/backups", False)])
def test_the_directory_is_created_beside_other_files(tmp_path: Path, path: str, created: bool) -> None:
    (tmp_path / "empty").mkdir()
    access = StoreAccess(StoreOptions(store=str(tmp_path / path)))
    access.open_for_backup(f"postgresql:///app?host={tmp_path}", same_database=False)
    assert (tmp_path / path).is_dir() == created
