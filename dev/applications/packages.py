"""The npm packages of the Prisma shop and of the migration tools that tests compare with Matriarch.

They are pinned in npm/, and share one installation so that better-sqlite3 is compiled once.
"""

from __future__ import annotations

from functools import cache
from pathlib import Path

from dev.toolchain import node


@cache
def npm_packages() -> node.Packages:
    return node.install(Path(__file__).with_name("npm"), compile_addons=("better-sqlite3",))
