"""A temporary server, a migration tool and their data end with the command."""

from __future__ import annotations

import contextlib
import fcntl
import os
import pty
import signal
import subprocess
import sys
import termios
from pathlib import Path

import apsw
import pytest

from tests.postgres.continuous.machine import Project, eventually
from tests.support.postgres import PATIENCE

# The migration tool opens the copy, and then waits in a grandchild until the test lets it finish.
_TOOL = """
import os, sqlite3, subprocess
url = os.environ["DATABASE_URL"]
if url.startswith("file:"):
    sqlite3.connect(url, uri=True).execute("SELECT * FROM note")
else:
    subprocess.run(["psql", url, "-c", "TABLE note"], check=True)
subprocess.run("touch started; until [ -e finish ]; do sleep 0.2; done", shell=True)
"""


@pytest.fixture(params=["postgresql", "sqlite"])
def project(request, new_server, new_project) -> Project:
    project = new_project(new_server(15))
    if request.param == "sqlite":
        with contextlib.closing(apsw.Connection(str(project.folder / "shop.db"))) as connection:
            connection.execute("CREATE TABLE note (id int)")
        project.settings["DATABASE_URL"] = f"file:{project.folder}/shop.db"
    (project.folder / "scratch").mkdir()
    (project.folder / "migrations").mkdir()
    (project.folder / "migrations" / "1_table.sql").write_text("CREATE TABLE note (id int)")
    return project


@pytest.fixture
def start_check(project):
    """Start a check, and wait until its tool runs on the copy."""
    with contextlib.ExitStack() as cleanup:

        def start(*wrapper: str, **options) -> subprocess.Popen:
            command = [*wrapper, sys.executable, "-m", "matriarch.cli.main", "migrate", "check", "--yes"]
            command += [
                "--url",
                project.settings["DATABASE_URL"],
                "--tool",
                "command",
                "--",
                sys.executable,
                "-c",
                _TOOL,
            ]
            environment = project.environment | {"TMPDIR": str(project.folder / "scratch")}
            options = {"stdin": subprocess.DEVNULL} | options
            process = subprocess.Popen(command, cwd=project.folder, env=environment, **options)
            cleanup.callback(process.wait, PATIENCE)
            cleanup.callback((project.folder / "finish").touch)
            eventually(lambda: (project.folder / "started").exists() or process.poll() is not None, "the tool starts")
            assert process.poll() is None
            assert _scratch_files(project)
            return process

        yield start


def _processes(project: Project) -> list[bytes]:
    found = []
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            line = (path / "cmdline").read_bytes()
            if os.fsencode(project.folder) in line + (path / "environ").read_bytes():
                found.append(line)
    return found


def _scratch_files(project: Project) -> set[str]:
    return {path.name for path in (project.folder / "scratch").iterdir()}


def _run_another_check(project: Project) -> None:
    engine = "sqlite" if project.settings["DATABASE_URL"].startswith("file:") else "postgresql"
    source = ("--empty", engine, "--scratch", project.folder / "scratch")
    project.run("migrate", "check", *source, "--tool", "sql", "--migrations", "migrations")


def test_closing_the_terminal_leaves_nothing(project, start_check):
    window, terminal = pty.openpty()
    check = start_check(
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
        start_new_session=True,
        preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
    )
    os.close(terminal)
    os.close(window)
    for _ in range(3):  # The shell repeats the signal.
        with contextlib.suppress(subprocess.TimeoutExpired):
            check.wait(0.02)
        check.send_signal(signal.SIGHUP)
    check.wait(PATIENCE)
    assert _scratch_files(project) == set()
    eventually(lambda: not _processes(project), "no process remains")


def test_a_later_run_removes_what_a_killed_one_left(project, start_check):
    check = start_check(process_group=0)
    os.killpg(check.pid, signal.SIGKILL)
    eventually(lambda: not _processes(project), "no process remains")
    assert _scratch_files(project)
    _run_another_check(project)
    assert _scratch_files(project) == set()


def test_under_nohup_a_check_outlives_its_terminal_and_another_run(project, start_check):
    check = start_check("nohup")
    files = _scratch_files(project)
    check.send_signal(signal.SIGHUP)
    _run_another_check(project)
    assert check.poll() is None
    assert _scratch_files(project) == files
    (project.folder / "finish").touch()
    assert check.wait(PATIENCE) == 0
    assert _scratch_files(project) == set()


def test_the_trial_server_of_serve_ends_with_it(new_server, new_project):
    project = new_project(new_server(15))
    slow_trial = """
from matriarch.backup.postgresql.continuous import recovery_check
async def has_locale(session, name):
    print("the trial server runs", file=__import__("sys").stderr, flush=True)
    await session.execute("SELECT pg_sleep(600)")
recovery_check._has_locale = has_locale
"""
    serve = project.serve(patch=slow_trial)
    eventually(lambda: "the trial server runs" in serve.output, "the trial server starts")
    assert any(b"/postgres\0" in line for line in _processes(project))
    serve.kill()
    eventually(lambda: not _processes(project), "no process remains")
