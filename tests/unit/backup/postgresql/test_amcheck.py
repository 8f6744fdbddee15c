"""Test how pg_amcheck is run. It prints nothing for healthy data, however long the check takes."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from matriarch.backup.postgresql import subprocesses
from matriarch.backup.postgresql.amcheck import amcheck
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Unavailable


async def test_silent_check_is_not_treated_as_stalled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tool = tmp_path / "pg_amcheck"
    tool.write_text("#!/bin/sh\nsleep 1\n")
    tool.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(subprocesses, "STALL_TIMEOUT", 0.1)
    await amcheck([], os.environ, "app", StopFlag())


async def test_killed_check_is_not_reported_as_corruption(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tool = tmp_path / "pg_amcheck"
    tool.write_text("#!/bin/sh\nkill -9 $$\n")
    tool.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with pytest.raises(Unavailable):
        await amcheck([], os.environ, "app", StopFlag())
