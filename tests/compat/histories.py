"""The migration folders of migrations.yaml, each with a database of either engine."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from tests.compat import sqlite
from tests.compat.postgres import Server
from tests.compat.release import V0_3_SECOND, Checkout

CASES = yaml.safe_load((V0_3_SECOND.data / "migrations.yaml").read_text())
ENGINES = ("postgresql", "sqlite")
CREATE_OWNER = "CREATE ROLE app LOGIN CREATEDB"


@dataclass(frozen=True, slots=True)
class Project:
    """One case on one engine. Its folder has `migrations/`, and `app.db` or the PostgreSQL database's `dump.sql`."""

    root: Path
    server: Server | None  # SQLite needs none.
    case: str
    engine: str

    @property
    def folder(self) -> Path:
        return self.root / self.engine / self.case

    def write(self, files: Mapping[str, str]) -> None:
        for name, text in files.items():
            file = self.folder / "migrations" / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(text.replace("$ENGINE", self.engine).encode())

    def migrate(self, checkout: Checkout, *arguments: str, exit_code: int = 0) -> Any:
        """Run `matriarch migrate`, check its exit code, and return its JSON output."""
        url = f"file:{self.folder}/app.db" if self.engine == "sqlite" else self.server.url(self.case, "app")
        source = ("--migrations", self.folder / "migrations", "--tool", CASES[self.case]["tool"])
        result = checkout.run(checkout.command("migrate", *arguments, "--url", url, *source, "-o", "json"))
        assert result.returncode == exit_code, f"exit code {result.returncode}:\n{result.stdout}{result.stderr}"
        return json.loads(result.stdout or "null")

    def deploy_next(self, checkout: Checkout) -> Any:
        """Resolve the failed migration if there is one, add the case's next files, and deploy them."""
        if failed := CASES[self.case].get("fails"):
            self.migrate(checkout, "resolve", "--rolled-back", failed)
        self.write(CASES[self.case]["next"])
        return self.migrate(checkout, "deploy", "--no-backup")

    def trace(self) -> list[str]:
        """Return a line for every time that a file or section ran."""
        return self._rows("SELECT step FROM trace")

    def history(self) -> list[str]:
        table = "_prisma_migrations" if CASES[self.case]["tool"] == "prisma" else "_matriarch_migrations"
        return self._rows(f"SELECT id, migration_name, checksum, started_at, finished_at FROM {table}")

    def _rows(self, query: str) -> list[str]:
        if self.engine == "sqlite":
            return sorted(sqlite.rows(self.folder / "app.db", query))
        return sorted(self.server.sql(query, self.case).splitlines())
