"""Architectures are named as in Kubernetes, and a restore across two of them warns."""

from __future__ import annotations

import pytest

from matriarch.common.architecture import restore_warnings


@pytest.mark.parametrize(
    ("machine", "backup", "warnings"),
    [
        ("x86_64", "amd64", 0),
        ("aarch64", "arm64", 0),
        ("aarch64", "amd64", 1),
        ("x86_64", "arm64", 1),
        ("x86_64", None, 0),
    ],
)
def test_a_restore_warns_only_across_architectures(
    monkeypatch: pytest.MonkeyPatch, machine: str, backup: str | None, warnings: int
) -> None:
    monkeypatch.setattr("platform.machine", lambda: machine)
    assert len(restore_warnings(backup)) == warnings
