"""A SQLite source and a PostgreSQL target, and the real command between them."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import apsw

import matriarch
from tests.postgres.backup.bed import Postgres


@dataclass
class Databases:
    server: Postgres
    path: Path

    @property
    def url(self):
        return self.server.url("app", "app")

    def sqlite(self, script):
        with contextlib.closing(apsw.Connection(str(self.path))) as connection:
            return list(connection.execute(script))

    def postgres(self, *statements):
        return self.server.sql(*statements, database="app", user="app")

    @property
    def command(self):
        return [sys.executable, "-m", "matriarch.cli.main", "move", "--url", f"file:{self.path}", "--to", self.url]

    def start(self, *arguments):
        command = [*self.command, *map(str, arguments)]
        return subprocess.Popen(
            command, env=command_environment(), text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        )

    def run(self, *arguments, exit_code=0):
        """Return the command's stdout and stderr."""
        return wait_for_exit(self.start(*arguments), exit_code)

    def move(self, *arguments, exit_code=0):
        return json.loads(self.run(*arguments, "-o", "json", exit_code=exit_code)[0])


def command_environment():
    return os.environ | {"PYTHONPATH": str(Path(matriarch.__file__).parents[1]), "TZ": "America/St_Johns"}


def wait_for_exit(process, exit_code):
    output, errors = process.communicate(timeout=120)
    assert "Traceback" not in errors, errors
    assert process.returncode == exit_code, output + errors
    return output, errors


def summarize_findings(findings):
    """Return each finding as (reason, table, column, values of the keys...)."""
    return {
        (
            finding["reason"],
            finding["table"],
            finding["column"],
            *(value for key in finding["keys"] for value in key.values()),
        )
        for finding in findings
    }
