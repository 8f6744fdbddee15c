"""After the set-up a person's shell has a kubectl, as the README's commands want it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dev import kubectl, programs

if TYPE_CHECKING:
    import pytest


def test_the_shell_that_was_told_the_exports_has_kubectl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cache = tmp_path / "my cache"
    binaries = cache / "bin"
    binaries.mkdir(parents=True)
    (binaries / "kubebox").write_text('#!/bin/sh\necho "$KUBECONFIG" "$@"\n')
    (binaries / "kubebox").chmod(0o755)
    monkeypatch.setattr(programs, "BIN", binaries)
    monkeypatch.setattr(programs, "ensure", lambda name: binaries / name)
    monkeypatch.setattr(kubectl, "CACHE", cache)
    monkeypatch.setattr(sys, "argv", ["programs"])
    monkeypatch.setenv("PATH", str(tmp_path))  # that of a machine without one
    programs.main()
    lines = [*kubectl.exports(Path("/k")), "kubectl get 'a b'"]
    assert subprocess.check_output(["/bin/sh", "-c", "\n".join(lines)], text=True) == "/k kubectl get a b\n"
