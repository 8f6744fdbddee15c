"""Go itself, for the programs that `dev/toolchain/programs.py` builds.

Any Go from 1.21 on fetches the version that a module asks for. Debian 12 has an older one, which can still download
modules, and Go's releases are modules: so the old one brings the new one, from the same proxy as everything else and
checked against the same sums.
"""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from pathlib import Path

from dev.host import CACHE, MissingPrerequisiteError, run, say

VERSION = "1.26.7"  # what the most demanding of the programs asks for; a later one would fetch its own
INSTALLED = Path("/usr/local/go/bin")  # by Go's own installer; as dev/setup.sh


def put_on_path() -> None:
    """After this, `go` is one that can build everything. Raises DevError where there is none at all."""
    if (INSTALLED / "go").exists():
        _prefer(INSTALLED)
    if shutil.which("go") is None:
        raise MissingPrerequisiteError("Go is not installed; install it (Debian: golang-go)", "Go")
    match = re.search(r"go1\.(\d+)", run("go", "version"))
    if match and int(match.group(1)) < 21:
        _prefer(_newer() / "bin")
        os.environ.pop("GOROOT", None)  # that of the old one


def _prefer(folder: Path) -> None:
    os.environ["PATH"] = f"{folder}{os.pathsep}{os.environ['PATH']}"


def _newer() -> Path:
    """The release in the cache; whole when it is there under this name."""
    root = CACHE / f"go-{VERSION}"
    if root.exists():
        return root
    system, processor = run("go", "env", "GOHOSTOS", "GOHOSTARCH").split()
    say(f"fetching Go {VERSION}: the installed one is too old to do so by itself")
    CACHE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".go-", dir=CACHE) as half:
        module = f"golang.org/toolchain@v0.0.1-go{VERSION}.{system}-{processor}"
        env = {**os.environ, "GOMODCACHE": half, "GOFLAGS": "-modcacherw"}
        run("go", "mod", "download", module, env=env, cwd=Path(half), timeout=1800)
        made = Path(half) / module
        _unpack(made)
        made.rename(root)
    return root


def _unpack(root: Path) -> None:
    """Undo what a module may not have, as a newer Go does: files that can be run, and modules inside."""
    for program in [*(root / "bin").rglob("*"), *(root / "pkg" / "tool").rglob("*")]:
        program.chmod(0o755)
    for hidden in [*(root / "src").rglob("_go.mod")]:
        shutil.copyfile(hidden, hidden.with_name("go.mod"))
