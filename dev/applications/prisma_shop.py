"""A shop that uses Prisma 7's generated client with driver adapters, on any database.

    shop = PrismaShop("file:/tmp/shop.db").create()
    copy = shop.at("postgresql://app@localhost/copy")
    assert copy.dumpdata() == shop.dumpdata()
    copy.use()

The models, migrations and code are in shop/.
"""

from __future__ import annotations

import json
import os
import shutil
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Literal

from dev.applications.packages import npm_packages
from dev.applications.urls import sqlite_file, with_host
from dev.host import run
from dev.machine.cache import cached_folder, fingerprint
from dev.migration_tools import prisma

SHOP = Path(__file__).with_name("shop")
GENERATOR = 'generator client {\n  provider = "prisma-client-js"\n  output = "client"\n}\n'


@dataclass(frozen=True, slots=True)
class Purchase:
    """What a customer saw. Two copies of one database give equal purchases."""

    live_sessions: int  # before the login
    search_hits: list[str]
    order_id: int
    total: str


@dataclass(frozen=True, slots=True)
class PrismaShop:
    url: str
    timestamps: Literal["iso8601", "unixepoch-ms"] = "iso8601"
    """How SQLite stores a DateTime. Prisma 7 writes text by default, and earlier versions wrote milliseconds."""

    @property
    def provider(self) -> str:
        return "sqlite" if sqlite_file(self.url) else "postgresql"

    @property
    def migrations(self) -> Path:
        """The migrations folder for this engine. Copy it before adding to it."""
        return SHOP / self.provider / "migrations"

    def at(self, url: str) -> PrismaShop:
        """Return the same shop with another database."""
        return replace(self, url=url)

    def create(self, *, seed: int = 1, users: int = 12) -> PrismaShop:
        """Migrate and populate an empty database."""
        self.migrate()
        self.populate(seed=seed, users=users)
        return self

    def migrate(self) -> None:
        """Run `prisma migrate deploy`, with the CLI of dev/migration_tools/prisma.py."""
        cli = prisma.ensure()
        run(*cli.command, "migrate", "deploy", cwd=self.migrations.parent, env=cli.environment(with_host(self.url)))

    def populate(self, *, seed: int = 1, users: int = 12) -> None:
        """Generate rows. The same seed gives the same `dumpdata` on both engines."""
        self._run("populate", seed, users)

    def use(self) -> Purchase:
        """Log in, search, order in a transaction and check that constraints hold. This writes to the database."""
        return Purchase(**self._run("use"))

    def order_as(self, user: int) -> list[dict[str, Any]]:
        """Order with the PostgreSQL setting `app.user_id`, and return all orders that row security shows that user."""
        return list(self._run("orderAs", user))

    def traffic(self, rounds: int) -> None:
        """Send a mix of reads and writes to a database that shop/grow.sql has filled."""
        self._run("traffic", rounds)

    def dumpdata(self) -> dict[str, list[dict[str, Any]]]:
        """Return all rows by model, as the client reads them."""
        return dict(self._run("dumpdata"))

    def _run(self, *arguments: object) -> Any:
        environment = os.environ | {"DATABASE_URL": with_host(self.url), "TIMESTAMP_FORMAT": self.timestamps}
        program = _ensure_client(self.provider) / "shop.mjs"
        return json.loads(run(npm_packages().node, program, *arguments, env=environment))


def _ensure_client(provider: str) -> Path:
    packages = npm_packages()
    schema = f'datasource db {{\n  provider = "{provider}"\n}}\n{GENERATOR}{(SHOP / "models.prisma").read_text()}'

    def build(folder: Path) -> None:
        shutil.copy(SHOP / "shop.mjs", folder)
        (folder / "node_modules").symlink_to(packages.modules)
        (folder / "schema.prisma").write_text(schema)
        # Generating needs no schema engine, but Prisma would download one.
        variables = prisma.OFFLINE | {"PATH": packages.search_path, "PRISMA_SCHEMA_ENGINE_BINARY": os.devnull}
        run("prisma", "generate", cwd=folder, env=os.environ | variables)

    key = fingerprint(SHOP / "shop.mjs", schema, packages.folder.name)
    return cached_folder(f"applications/shop-{provider}", key, build)
