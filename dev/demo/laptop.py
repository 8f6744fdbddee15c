"""The demo's first act: CodePal lives in a SQLite file, is backed up, and moves to PostgreSQL by the real command."""

from __future__ import annotations

import json
import os
import secrets
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dev.codepal import data, schema, sqlite
from dev.host import run

SCALE = data.Scale(0.25)  # 53,500 rows, which keeps the act to a few seconds


@dataclass(frozen=True, slots=True)
class Laptop:
    """A developer's project folder. Each method returns a summary for the display."""

    folder: Path

    def create_database(self, scale: data.Scale = SCALE) -> str:
        path = self.folder / "dev.db"
        rows = sqlite.create(path, scale=scale)
        return f"{sum(rows.values()):,} rows in {len(rows)} tables, {path.stat().st_size / 1e6:.1f} MB\n{path}"

    def back_up(self) -> str:
        key = self.folder / "backup.key"
        key.touch(mode=0o600)
        key.write_text(secrets.token_hex(32))
        backup = self._matriarch("backup", "--url", self._url, "--store", self.folder / "backups", "--key-file", key)
        return f"{backup['storedSize'] / 1e6:.1f} MB, compressed, encrypted and verified\n{backup['name']}"

    def move_to(self, target_url: str) -> str:
        # The target comes from the environment, because the URL contains a password.
        moved = self._matriarch("move", "--url", self._url, "--migrations", schema.MIGRATIONS, DATABASE_URL=target_url)
        phases = ", ".join(f"{phase} {seconds:.1f} s" for phase, seconds in moved["seconds"].items())
        return f"{moved['rows']:,} rows in {len(moved['tables'])} tables; counts and checksums match\n{phases}"

    @property
    def _url(self) -> str:
        return f"file:{self.folder / 'dev.db'}"

    def _matriarch(self, *arguments: object, **environment: str) -> Any:
        command = (sys.executable, "-m", "matriarch.cli.main", *arguments, "-o", "json")
        return json.loads(run(*command, env={**os.environ, **environment}))
