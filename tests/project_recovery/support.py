"""Configure a project, and follow the advice that its commands print."""

from __future__ import annotations

import asyncio
import re
import shlex
from pathlib import Path

from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from matriarch.serve.operations import Operation
from matriarch.serve.server import local_backend
from tests.unit.cli.project.support import json_output, run

ITEMS = "CREATE TABLE item AS SELECT generate_series(1, 50) AS id"


def write_env_file(url, settings=""):
    Path(".env").write_text(f'DATABASE_URL="{url}"\n{settings}')


def run_suggested_command(done, *more):
    """Run the first command that another one has printed."""
    advice = re.search(r"`matriarch ([^`]+)`", done.output)
    assert advice, done.output
    return run(*shlex.split(advice[1]), *more)


def acknowledge_saved_key(refused):
    """Add the line that a command has printed to the project's settings."""
    with Path("matriarch.env").open("a") as file:
        file.write(re.search(r"MATRIARCH_ACKNOWLEDGED=\S+", refused.output)[0] + "\n")


def count_items(server, database="shop"):
    return server.sql("SELECT count(*) FROM item", database=database)[0][0]


def with_shop(server):
    server.sql("CREATE DATABASE shop")
    server.sql(ITEMS, database="shop")
    return server


def assert_healthy():
    assert json_output("status")["health"] == "healthy"
    assert json_output("doctor", "backups")["healthy"]


def assert_refused(reason):
    """The health checks predict the refusal of the next backup."""
    assert json_output("status", code=1)["conditions"][1]["reason"] == reason
    assert not json_output("doctor", "backups", code=1)["healthy"]
    assert f"[{reason}]" in run("backup", code=1).output


def serve_backup():
    """Take one scheduled backup as `matriarch serve` does, and return the completed operation."""
    return asyncio.run(_serve(Operation("Backup", "nightly", is_scheduled=True)))


def serve_restore(state="Complete"):
    return asyncio.run(_serve(Operation("Restore", "latest"), state))


async def _serve(operation, state="Complete"):
    await run_in_serve(operation)
    assert operation.state == state, operation.message
    return operation


async def run_in_serve(operation, backup="latest"):
    async with asyncio.timeout(300), local_backend(read_settings(ServeOptions()), samples=False) as backend:
        backups = backend.repository
        if operation.kind == "Backup":
            backups.start_backup(operation, {})
        else:
            await backups.start_restore(operation, {"backupId": backup})
        await operation.ended.wait()
    return operation
