"""The tutorial, recipes and errors in the manual's track for one server."""

import os
import re
import subprocess

import pytest

from dev.host import PROJECT
from matriarch.common.reasons import Reason
from matriarch.migrations.reasons import MigrationReason
from tests.support.tutorial import follow, install_command


@pytest.fixture
def environment(tmp_path):
    return {"HOME": str(tmp_path), "PATH": f"{install_command(tmp_path)}:{os.environ['PATH']}"}


def test_the_tutorial_prints_what_its_page_shows(tmp_path, environment):
    follow("docs/local/tutorial.md", tmp_path, environment, timeout=240)


def test_a_container_restores_a_missing_file_or_does_not_start(tmp_path, environment):
    (recipe,) = re.findall(r"(?s)```sh\n(#!/bin/sh.*?)```", (PROJECT / "docs/local/containers.md").read_text())
    file = tmp_path / "shop.db"
    environment |= {
        "DATABASE_URL": f"file:{file}",
        "BACKUP_STORE": str(tmp_path / "store"),
        "BACKUP_ENCRYPTION_KEY": bytes(range(32)).hex(),
    }

    def start(*application, **variables):
        command = ["sh", "-c", recipe, "entry-point", *application]
        options = {"cwd": tmp_path, "env": environment | variables, "capture_output": True, "text": True}
        return subprocess.run(command, timeout=120, check=False, **options)

    create = ("sqlite3", file, "CREATE TABLE item AS SELECT 'tea' AS name")
    assert start(*create).returncode != 0
    assert not file.exists()
    assert start(*create, FIRST_START="1").returncode == 0
    assert start("matriarch", "backup").returncode == 0

    file.unlink()
    assert "run `matriarch restore`" in start("matriarch", "status", FIRST_START="1").stdout
    assert start("sqlite3", file, "SELECT name FROM item").stdout.endswith("tea\n")


def test_a_closed_pipe_is_quiet(tmp_path, environment):
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer) as closed:
        options = {"stdout": closed, "stderr": subprocess.PIPE, "env": environment, "timeout": 60}
        assert subprocess.run(["matriarch", "version"], check=False, **options).stderr == b""


def test_the_page_of_errors_lists_only_real_reasons():
    rows = re.findall(r"(?m)^\| (`.*?`) \|", (PROJECT / "docs/local/errors.md").read_text())
    listed = set(re.findall(r"\w+", " ".join(rows)))
    assert listed
    assert listed - {*Reason, *MigrationReason} == set()
