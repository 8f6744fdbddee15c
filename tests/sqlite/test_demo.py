"""`matriarch demo`, run in the middle of a user's own project."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import socket
import sqlite3
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from dev.host import PROJECT
from matriarch.cli.demo import shell, shop, tour
from matriarch.cli.terminal import Exit
from matriarch.common.errors import Refused, Unavailable
from tests.insights.health.cli import matriarch

Start = Callable[..., subprocess.Popen[str]]


def contents(folder: Path) -> dict[Path, bytes | None]:
    return {path: path.read_bytes() if path.is_file() else None for path in folder.rglob("*")}


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Start the demo in a Prisma project, which is also HOME and holds TMPDIR. It must leave everything as it was."""
    (tmp_path / "prisma/migrations").mkdir(parents=True)
    (tmp_path / "tmp").mkdir()
    (tmp_path / ".env").write_text('DATABASE_URL="file:./shop.db"\n')
    (tmp_path / "prisma/schema.prisma").write_text('datasource db {\n provider = "sqlite"\n url = "file:./shop.db"\n}')
    for database in ("shop.db", "prisma/shop.db"):
        with contextlib.closing(sqlite3.connect(tmp_path / database)) as connection:
            connection.execute("CREATE TABLE orders (id)")
    before = contents(tmp_path)
    variables = {
        "PYTHONPATH": os.path.relpath(PROJECT / "operator", tmp_path),
        "HOME": str(tmp_path),
        "TMPDIR": str(tmp_path / "tmp"),
        "DATABASE_URL": f"file:{tmp_path}/shop.db",
        "BACKUP_ENCRYPTION_KEY": "not a key",
        "BACKUP_SCHEDULE": "not a schedule",
    }
    with contextlib.ExitStack() as stack:

        def start_demo(*options: str) -> subprocess.Popen[str]:
            command = [sys.executable, "-m", "matriarch.cli.main", "demo", *options]
            output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
            demo = stack.enter_context(
                subprocess.Popen(command, cwd=tmp_path, env=variables, process_group=0, **output)
            )
            stack.callback(demo.terminate)
            return demo

        yield start_demo
    assert contents(tmp_path) == before


def read_until(demo: subprocess.Popen[str], pattern: str) -> str:
    seen = ""
    for line in demo.stdout:
        seen += line
        if found := re.search(pattern, line):
            return found[0]
    raise AssertionError(seen)


def count_orders(folder: Path) -> int:
    with contextlib.closing(sqlite3.connect(folder / "shop.db")) as connection:
        return connection.execute("SELECT count(*) FROM orders").fetchone()[0]


def test_the_shown_commands_can_be_repeated(start: Start, tmp_path: Path) -> None:
    demo = start("--no-serve", "--keep")
    output = demo.communicate(timeout=120)[0]
    assert demo.returncode == 0, output
    (folder,) = (tmp_path / "tmp").iterdir()
    assert count_orders(folder) == shop.ORDERS + 1  # The last order was in no backup.
    commands = [shlex.split(line) for line in re.findall(r"\$ matriarch (.*)", output)]
    assert [command[0] for command in commands] == ["migrate", "backup", "migrate", "restore"]

    matriarch(*commands[2], cwd=folder, expect=Exit.DEGRADED)
    matriarch(*commands[2], "--allow-destructive", "002_add_order_country", cwd=folder)
    assert count_orders(folder) == shop.ORDERS * 7 // 8
    matriarch(*commands[3], cwd=folder)
    assert count_orders(folder) == shop.ORDERS + 1
    shutil.rmtree(folder)


def test_it_serves_on_another_port_until_ctrl_c(start: Start) -> None:
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):  # It is busy already.
            stack.enter_context(socket.create_server(("127.0.0.1", tour.PORT)))
        demo = start()
        origin, _, key = read_until(demo, r"http://localhost:\d+/#/\?key=\S+").partition("/#/?key=")
        read_until(demo, "Open that link")
    assert not origin.endswith(f":{tour.PORT}")
    with urllib.request.urlopen(f"{origin}/api/database/backup?action=list", timeout=60) as response:
        assert json.load(response)["total"] == 2
    request = urllib.request.Request(f"{origin}/api/session", headers={"Authorization": f"Bearer {key}"})
    with urllib.request.urlopen(request, timeout=60) as response:
        assert json.load(response)["mode"] == "local"
    os.killpg(demo.pid, signal.SIGINT)
    assert "Traceback" not in demo.communicate(timeout=60)[0]
    assert demo.returncode == 0
    with pytest.raises(ProcessLookupError):
        os.killpg(demo.pid, 0)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP], ids=lambda number: number.name)
def test_a_signal_stops_the_running_command_and_removes_the_sample(start: Start, number: signal.Signals) -> None:
    demo = start("--no-serve")
    read_until(demo, r"\$ matriarch backup")
    demo.send_signal(number)
    demo.send_signal(number)
    assert "Traceback" not in demo.communicate(timeout=60)[0]
    assert demo.returncode == Exit.INTERRUPTED
    with pytest.raises(ProcessLookupError):
        os.killpg(demo.pid, 0)


SIGNAL_AFTER_CALL = """
import signal, subprocess, tempfile
from matriarch.cli.demo import tour

def interrupted(*args, original={function}, **kwargs):
    result = original(*args, **kwargs)
    signal.raise_signal(signal.SIGTERM)
    return result

{function} = interrupted
tour.run(serve=False, keep=False)
"""


@pytest.mark.parametrize("function", ["subprocess.Popen", "tempfile.mkdtemp"])
def test_a_signal_while_a_process_or_folder_is_created_leaves_neither(function: str, tmp_path: Path) -> None:
    command = [sys.executable, "-c", SIGNAL_AFTER_CALL.format(function=function)]
    variables = {"PYTHONPATH": str(PROJECT / "operator"), "TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, env=variables, process_group=0) as demo:
        assert demo.wait(timeout=60) == Exit.INTERRUPTED
    with pytest.raises(ProcessLookupError):
        os.killpg(demo.pid, 0)
    assert contents(tmp_path) == {}


@pytest.fixture
def sample(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[shell.Shell, shop.Rows]:
    monkeypatch.setenv("PYTHONPATH", str(PROJECT / "operator"))
    return shell.Shell(tmp_path), tour.create_sample(shell.Shell(tmp_path))


def test_it_fails_if_one_restored_value_differs(sample: tuple[shell.Shell, shop.Rows], tmp_path: Path) -> None:
    shop.execute(tmp_path / "shop.db", "UPDATE orders SET total_cents = 0 WHERE id = 7")
    tour.back_up(sample[0])
    with pytest.raises(Refused, match="differ"):
        tour.restore_after_accident(*sample)


def test_it_fails_if_the_migration_stops_for_another_reason(
    sample: tuple[shell.Shell, shop.Rows], tmp_path: Path
) -> None:
    (tmp_path / "migrations/001_create_shop.sql").write_text("-- changed after it was applied")
    with pytest.raises(Refused, match="rehearsal"):
        tour.rehearse_harmful_migration(*sample)


def test_a_command_that_hangs_is_killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", str(PROJECT / "operator"))
    monkeypatch.setattr(shell, "COMMAND_TIMEOUT", 0.5)
    with pytest.raises(Unavailable):
        shell.Shell(tmp_path).run("serve --url file:shop.db --store backups --port 0")
