"""Test that the PostgreSQL test harness works wherever the repository is cloned."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from dev.containers.rootfs import Rootfs
from tests.postgres.pgbox import make_box


def test_programs_start_from_a_clone_in_a_folder_with_a_space(
    pg_rootfs: Rootfs, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    python = tmp_path / "my clones" / "python"
    python.parent.mkdir()
    python.symlink_to(sys.executable)
    monkeypatch.setattr(sys, "executable", str(python))
    box = make_box(pg_rootfs.path, tmp_path)
    try:
        output = subprocess.check_output([box.bin / "postgres", "--version"], text=True)
        assert output.startswith("postgres (PostgreSQL) 17")
    finally:
        shutil.rmtree(box.root)
