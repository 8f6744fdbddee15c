"""Alembic, Django and Prisma 8, for the tests of `--tool command`. Each is installed into the cache on first use.

requirements.txt is compiled from requirements.in, with the options of `make lock`.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from dev.machine.cache import cached_environment
from dev.toolchain import node

NO_TELEMETRY = {"DO_NOT_TRACK": "1", "PRISMA_DISABLE_TELEMETRY": "1", "npm_config_update_notifier": "false"}


def python_tools() -> Path:
    """Return the `bin` folder of an environment with Alembic and Django."""
    return cached_environment("applications/migration-tools", Path(__file__).with_name("requirements.txt"))


def install_prisma_8(project: Path, engine: str) -> dict[str, str]:
    """Give the project Prisma's packages and a `prisma` program. Return the variables to run it with.

    The package `prisma` also needs its cloud platform's dependencies, so the program is built from the toolchain
    package. The packages for SQLite are a release candidate.
    """
    packages = node.install(Path(__file__).with_name(f"prisma8-{engine}"))
    modules = project / "node_modules"
    (modules / ".bin").mkdir(parents=True)
    (modules / "@prisma").symlink_to(packages.modules / "@prisma")
    (modules / ".bin/prisma").symlink_to(shutil.copy(Path(__file__).with_name("prisma.mjs"), modules))
    shutil.copy(packages.folder / "package.json", project)
    return NO_TELEMETRY | {"PATH": packages.search_path}
