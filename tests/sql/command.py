"""Run the command in this process, which saves a second of imports each time."""

from __future__ import annotations

import json

from typer.testing import CliRunner

from matriarch.cli.main import build_app
from tests.postgres.archive.archivebed import KEY


class CommandError(AssertionError):
    """The command's exit code was not 0. The message is its standard error."""


def matriarch(*arguments: object):
    """Return the command's JSON result."""
    runner = CliRunner(env={"BACKUP_ENCRYPTION_KEY": KEY.secret.hex()})
    result = runner.invoke(build_app(), [*map(str, arguments), "-o", "json"], catch_exceptions=False)
    print(result.output)
    if result.exit_code != 0:
        raise CommandError(f"{arguments[0]}: {result.stderr}")
    return json.loads(result.stdout)
