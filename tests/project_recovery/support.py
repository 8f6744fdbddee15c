"""Configure a project, and follow the advice that its commands print."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

from tests.unit.cli.project.support import result, run

ITEMS = "CREATE TABLE item AS SELECT generate_series(1, 50) AS id"


def configure(url, settings=""):
    Path(".env").write_text(f'DATABASE_URL="{url}"\n{settings}')


def follow(done, *more):
    """Run the first command that another one has printed."""
    advice = re.search(r"`matriarch ([^`]+)`", done.output)
    assert advice, done.output
    return run(*shlex.split(advice[1]), *more)


def count_items(server, database="shop"):
    return server.sql("SELECT count(*) FROM item", database=database)[0][0]


def with_shop(server):
    server.sql("CREATE DATABASE shop")
    server.sql(ITEMS, database="shop")
    return server


def assert_healthy():
    assert result("status")["health"] == "healthy"
    assert result("doctor", "backups")["healthy"]


def assert_refused(reason):
    """The health checks predict the refusal of the next backup."""
    assert result("status", code=1)["conditions"][1]["reason"] == reason
    assert not result("doctor", "backups", code=1)["healthy"]
    assert f"[{reason}]" in run("backup", code=1).output
