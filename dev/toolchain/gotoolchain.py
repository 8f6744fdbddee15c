"""Provide a Go toolchain for the programs that `dev/toolchain/programs.py` builds.

Go 1.21 and later download the toolchain that a module requires. Debian 12's Go is older, but Go releases are published
as modules, so it can download a newer one through the usual proxy and checksum verification.
"""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from pathlib import Path

from dev.host import CACHE, MissingPrerequisiteError, run, say

VERSION = "1.26.7"  # the highest that any program requires; it would download a later one by itself
INSTALLED = Path("/usr/local/go/bin")  # the official installer's location, as in dev/setup.sh


def put_on_path() -> None:
    """Put a Go that can build all programs on PATH. Raises DevError if no Go is installed."""
    if (INSTALLED / "go").exists():
        _prepend_to_path(INSTALLED)
    if shutil.which("go") is None:
        raise MissingPrerequisiteError("Go is not installed; install it (Debian: golang-go)", "Go")
    match = re.search(r"go1\.(\d+)", run("go", "version"))
    if match and int(match.group(1)) < 21:
        _prepend_to_path(_newer() / "bin")
        os.environ.pop("GOROOT", None)  # it points to the old toolchain


def _prepend_to_path(folder: Path) -> None:
    os.environ["PATH"] = f"{folder}{os.pathsep}{os.environ['PATH']}"


def _newer() -> Path:
    """Return the cached toolchain, downloading it atomically if necessary."""
    root = CACHE / f"go-{VERSION}"
    if root.exists():
        return root
    system, architecture = run("go", "env", "GOHOSTOS", "GOHOSTARCH").split()
    say(f"fetching Go {VERSION}: the installed one is too old to do so by itself")
    CACHE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".go-", dir=CACHE) as staging:
        module = f"golang.org/toolchain@v0.0.1-go{VERSION}.{system}-{architecture}"
        env = {**os.environ, "GOMODCACHE": staging, "GOFLAGS": "-modcacherw"}
        run("go", "mod", "download", module, env=env, cwd=Path(staging), timeout=1800)
        downloaded = Path(staging) / module
        _unpack(downloaded)
        downloaded.rename(root)
    return root


def _unpack(root: Path) -> None:
    """Restore what a module archive cannot hold, as newer Go does: execute bits and nested go.mod files."""
    for program in [*(root / "bin").rglob("*"), *(root / "pkg" / "tool").rglob("*")]:
        program.chmod(0o755)
    for hidden in [*(root / "src").rglob("_go.mod")]:
        shutil.copyfile(hidden, hidden.with_name("go.mod"))
