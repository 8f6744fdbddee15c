"""Prisma's own CLI, for the tests and the benchmark that compare it with the built-in migration runner.

    python -m dev.prisma migrate status      installs it into the cache on first use, then runs it

The packages are pinned in dev/prisma_cli/. Prisma normally downloads a native schema engine. This installation uses
Prisma's WebAssembly build instead, so it needs no network afterwards. It differs from the native engine in three ways:
`migrate dev` works only on SQLite, `migrate status` and `migrate dev` fail on a SQLite file without a history table,
and a SQLite URL must have an absolute path.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from dev.host import CACHE, DevError, lock, run, say

SOURCE = Path(__file__).with_name("prisma_cli")
NODE_PACKAGE = "nodejs=24.16.0"
MIN_NODE_VERSION = 22  # required by better-sqlite3


@dataclass(frozen=True, slots=True)
class Prisma:
    command: tuple[str, ...]
    variables: dict[str, str]  # PATH includes the `prisma` program

    def environment(self, url: str) -> dict[str, str]:
        """Return the complete environment for running `command` against a database."""
        return os.environ | self.variables | {"DATABASE_URL": url}


def ensure() -> Prisma:
    """Install Prisma unless it is in the cache. Raises DevError."""
    sources = sorted(path for path in SOURCE.iterdir() if path.is_file())
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sources)).hexdigest()
    folder = CACHE / "prisma" / digest[:12]
    with lock(CACHE / "prisma" / "lock"):
        node = _ensure_node()
        search_path = os.pathsep.join([str(folder / "node_modules" / ".bin"), str(node.parent), os.environ["PATH"]])
        engine = folder / "schema-engine"  # written last, so it shows that the installation is complete
        if not engine.exists():
            say("Installing Prisma's CLI")
            shutil.copytree(SOURCE, folder, dirs_exist_ok=True)
            install = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier"]
            run(*install, cwd=folder, env=os.environ | {"PATH": search_path})
            engine.write_text('#!/bin/sh\nexec node "$0.mjs" "$@"\n')
            engine.chmod(0o755)
    variables = {
        "PATH": search_path,
        "CHECKPOINT_DISABLE": "1",  # no telemetry
        "PRISMA_HIDE_UPDATE_MESSAGE": "1",
        "PRISMA_SCHEMA_ENGINE_BINARY": str(engine),
        "PRISMA_QUERY_ENGINE_LIBRARY": os.devnull,  # Migrations do not use it, but Prisma would download it.
    }
    return Prisma((str(node), str(folder / "node_modules" / "prisma" / "build" / "index.js")), variables)


def _ensure_node() -> Path:
    installed = shutil.which("node")
    if installed and int(run(installed, "--version").lstrip("v").split(".")[0]) >= MIN_NODE_VERSION:
        return Path(installed)
    prefix = CACHE / "prisma" / NODE_PACKAGE.replace("=", "-")
    if not (prefix / "complete").exists():
        if shutil.which("micromamba") is None:
            raise DevError(f"Prisma needs Node.js {MIN_NODE_VERSION} or later. Install it, or install micromamba.")
        say("Installing Node.js from conda-forge")
        shutil.rmtree(prefix, ignore_errors=True)
        channel = ["--channel", "conda-forge", "--override-channels"]
        run("micromamba", "create", "--yes", "--quiet", "--prefix", prefix, *channel, NODE_PACKAGE)
        (prefix / "complete").touch()
    return prefix / "bin" / "node"


def main() -> int:
    try:
        prisma = ensure()
    except DevError as error:
        sys.exit(str(error))
    return subprocess.run([*prisma.command, *sys.argv[1:]], env=os.environ | prisma.variables, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
