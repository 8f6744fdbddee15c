"""Run the command in this process, in a project's folder and without DATABASE_URL."""

from __future__ import annotations

import contextlib
import json

from typer.testing import CliRunner

from matriarch.cli.main import build_app
from tests.migrations.project import KEY, Project


def matriarch(project: Project, *arguments: object, expect: int = 0):
    runner = CliRunner(env={"BACKUP_ENCRYPTION_KEY": KEY, "DATABASE_URL": None})
    with contextlib.chdir(project.root):
        result = runner.invoke(build_app(), list(map(str, arguments)), catch_exceptions=False)
    assert result.exit_code == expect, result.output
    return result


def check(project: Project, *arguments: object, reason: str | None = None):
    return _migrate(project, "check", *arguments, reason=reason)


def deploy(project: Project, *arguments: object, reason: str | None = None):
    return _migrate(project, "deploy", "--url", project.url, *arguments, reason=reason)


def _migrate(project: Project, verb: str, *arguments: object, reason: str | None):
    """Return the JSON report, which must have an error with this reason, or none."""
    result = matriarch(
        project, "migrate", verb, "-o", "json", *arguments, expect={None: 0, "BadSpec": 2}.get(reason, 1)
    )
    report = json.loads(result.stdout)
    assert (report["error"] or {}).get("reason") == reason, result.output
    return report
