"""The base image can be rebuilt after an interruption at any point."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest

from dev.containers import base
from dev.host import DevError, succeeds
from dev.machine.hostconfig import Archives

if TYPE_CHECKING:
    from pathlib import Path


def test_bootstrap_cleans_up_mounts_of_a_killed_debootstrap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    leftover = tmp_path / "base" / f"{base.key()}.half" / "proc"
    leftover.mkdir(parents=True)
    if not succeeds("mount", "-t", "tmpfs", "tmpfs", leftover):
        pytest.skip("mounting needs root")
    monkeypatch.setattr(base, "CACHE", tmp_path)
    monkeypatch.setattr(base, "debian_archives", lambda: Archives("http://archive.example.org/debian"))
    monkeypatch.setattr(base, "run", lambda *_, **__: "")
    try:
        root = base._bootstrap()
        assert (root / "etc/apt/sources.list").exists()
        assert not (root / "proc").exists()
    finally:
        subprocess.run(["umount", "--quiet", leftover], check=False)


@pytest.mark.parametrize("mmdebstrap_works", [True, False])
def test_base_contains_no_host_settings(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, mmdebstrap_works: bool
) -> None:
    def bootstrap(program: str, *words: object, timeout: float) -> str:
        root = tmp_path / "base" / f"{base.key()}.half"
        (root / program).touch()
        if program == "mmdebstrap":
            settings = root / "etc/apt/apt.conf.d/99mmdebstrap"
            settings.parent.mkdir(parents=True)
            settings.write_text(repr(words))
            if not mmdebstrap_works:
                raise DevError("mmdebstrap failed")
        return ""

    monkeypatch.setattr(base, "CACHE", tmp_path)
    monkeypatch.setattr(base, "debian_archives", lambda: Archives("http://archive.example.org/debian"))
    monkeypatch.setattr(base, "run", bootstrap)
    root = base._bootstrap()
    files = {str(path.relative_to(root)) for path in root.rglob("*") if path.is_file()}
    assert files == {*base.CONTAINER, "mmdebstrap" if mmdebstrap_works else "debootstrap"}
