"""Prisma's own CLI, for the tests and the benchmark that compare it with the built-in migration runner.

    python -m dev.prisma migrate status      installs it into the cache on first use, then runs it

The packages are pinned in dev/migration_tools/prisma_cli/. Prisma normally downloads a native schema engine. This
installation uses Prisma's WebAssembly build instead, so it needs no network afterwards. It differs from the native
engine in four ways: `migrate dev` on PostgreSQL needs Prisma 7 and a `shadowDatabaseUrl`, `migrate status` and
`migrate dev` fail on a SQLite file without a history table, `migrate reset` fails on SQLite, and a SQLite URL must have
an absolute path.
"""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from dev.host import DevError
from dev.toolchain import node

SOURCE = Path(__file__).with_name("prisma_cli")
OFFLINE = {
    "CHECKPOINT_DISABLE": "1",  # no telemetry
    "PRISMA_HIDE_UPDATE_MESSAGE": "1",
    "PRISMA_QUERY_ENGINE_LIBRARY": os.devnull,  # Migrations do not use it, but Prisma would download it.
}


@dataclass(frozen=True, slots=True)
class Prisma:
    command: tuple[str, ...]
    variables: dict[str, str]  # PATH includes the `prisma` program

    def environment(self, url: str) -> dict[str, str]:
        """Return the complete environment for running `command` against a database."""
        return os.environ | self.variables | {"DATABASE_URL": url}


def ensure() -> Prisma:
    """Install Prisma unless it is in the cache. Raises DevError."""
    packages = node.install(SOURCE)
    variables = OFFLINE | {
        "PATH": packages.search_path,
        "PRISMA_SCHEMA_ENGINE_BINARY": str(packages.folder / "schema-engine"),
    }
    return Prisma((str(packages.node), str(packages.modules / "prisma" / "build" / "index.js")), variables)


def main() -> int:
    try:
        prisma = ensure()
    except DevError as error:
        sys.exit(str(error))
    return subprocess.run([*prisma.command, *sys.argv[1:]], env=os.environ | prisma.variables, check=False).returncode
