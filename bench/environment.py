"""Bootstrap a benchmark that a bare `python3` starts in a fresh clone: create the environment and re-exec in it.

This runs before the environment exists, so it uses only the standard library and syntax that old Pythons accept.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

PROJECT = Path(__file__).resolve().parent.parent
CALLED_FROM = "BENCH_CALLED_FROM"  # the variable with the user's working directory, for relative paths


def steps(cluster_type: str) -> list[str]:
    """Return the steps of `dev/setup.sh` that this value of CLUSTER needs.

    Only kubebox needs Debian packages, so other clusters do not need root.
    """
    return ["venv", "programs"] if cluster_type in ("existing", "kind") else ["packages", "venv", "programs"]


def command(project: Path, module: str, arguments: list[str]) -> list[str]:
    """The command line of `module` in the project's environment."""
    return [str(project / ".venv" / "bin" / "python"), "-m", module, *arguments]


def variables(project: Path, present: dict[str, str]) -> dict[str, str]:
    """Return the environment variables, with the project's sources first on PYTHONPATH."""
    before = [p for p in present.get("PYTHONPATH", "").split(os.pathsep) if p]
    project_paths = [str(project / "operator"), str(project)]
    # Allow bytecode caching, as in the images. Otherwise every measured process would first compile its imports.
    inherited = {name: value for name, value in present.items() if name != "PYTHONDONTWRITEBYTECODE"}
    return {
        **inherited,
        "PYTHONPATH": os.pathsep.join([*project_paths, *(p for p in before if p not in project_paths)]),
    }


def enter(module: str, also: tuple[str, ...] = ()) -> None:
    """Set up the project's environment, and exec `python -m module` in it. Does not return.

    `also` are more steps of `dev/setup.sh`.
    The set-up's output goes to stderr, because stdout is reserved for results.
    """
    setup = [str(PROJECT / "dev" / "setup.sh"), *steps(os.environ.get("CLUSTER", "")), *also]
    result = subprocess.run(setup, stdout=sys.stderr, stdin=subprocess.DEVNULL, check=False)
    if result.returncode:
        print("cannot set up the project's environment; see the errors above", file=sys.stderr)
        sys.exit(result.returncode)
    argv = command(PROJECT, module, sys.argv[1:])
    called_from = {CALLED_FROM: str(Path.cwd())}
    os.chdir(PROJECT)
    os.execve(argv[0], argv, {**variables(PROJECT, dict(os.environ)), **called_from})
