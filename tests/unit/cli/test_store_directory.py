"""A PostgreSQL backup creates a local store's directory, but not in place of an unmounted volume."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.local.stores import create_directory
from matriarch.repository.spec import LocalStore, StoreSpec


@pytest.mark.parametrize(("path", "created"), [("backups", True), ("empty/backups", False), ("absent/backups", False)])
def test_the_directory_is_created_beside_other_files(tmp_path: Path, path: str, created: bool) -> None:
    (tmp_path / "empty").mkdir()
    create_directory(StoreSpec(local=LocalStore(path=str(tmp_path / path))), in_empty_parent=False)
    assert (tmp_path / path).is_dir() == created
