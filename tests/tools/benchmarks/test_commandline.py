"""The benchmarks' shared command-line support: argument types, and aborting without losing results."""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.common.commandline import AbortCatcher, caller_path, positive
from bench.environment import CALLED_FROM
from dev.host import DevError


@pytest.fixture(autouse=True)
def _restore_sigterm_handler() -> Iterator[None]:
    before = signal.getsignal(signal.SIGTERM)
    yield
    signal.signal(signal.SIGTERM, before)


@pytest.mark.parametrize(
    ("error", "code", "text"),
    [
        (DevError("no disk"), 1, "no disk"),
        (SystemExit("pgbackrest failed with 3"), 1, "pgbackrest failed with 3"),
        (KeyboardInterrupt(), 130, "ended by SIGINT"),
        (KeyError("x"), 1, "KeyError: 'x'"),
    ],
)
def test_abort_is_reported_with_its_cause_and_exit_code(
    error: BaseException, code: int, text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with AbortCatcher("bench") as ended:
        raise error
    assert (ended.code, ended.why) == (code, {"error": text})
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.endswith(f"bench: {text}\n")
    assert ("Traceback" in captured.err) is isinstance(error, KeyError)


def test_completed_measurement_has_no_error() -> None:
    with AbortCatcher("bench") as ended:
        pass
    assert (ended.code, ended.why) == (0, {})


def test_second_sigterm_does_not_interrupt_cleanup() -> None:
    healed = []
    with AbortCatcher("bench") as ended:
        try:
            os.kill(os.getpid(), signal.SIGTERM)
        finally:
            os.kill(os.getpid(), signal.SIGTERM)
            healed.append(1)
            raise DevError("the program that heals was killed too")
    assert healed
    assert (ended.code, ended.why) == (143, {"error": "ended by SIGTERM"})


LOSES_ITS_TERMINAL = """
import os, pty, signal, sys, time
from pathlib import Path
from bench.common.commandline import AbortCatcher

signal.signal(signal.SIGHUP, signal.SIG_DFL)  # under nohup it is ignored, also by child processes
pid, terminal = pty.fork()
if pid:
    os.read(terminal, 100)
    os.close(terminal)
    os.waitpid(pid, 0)
    sys.exit()
with AbortCatcher("bench") as ended:
    try:
        print("started", flush=True)
        while True:
            time.sleep(0.1)  # a signal just before a long sleep would be handled after it
    finally:
        print("healing", flush=True)
        print("healing", file=sys.stderr, flush=True)
        Path(sys.argv[1]).write_text("healed")
Path(sys.argv[1]).write_text(f"healed, {ended.why['error']}")
"""


def test_cleanup_runs_after_the_terminal_closes(tmp_path: Path) -> None:
    marker = tmp_path / "done"
    subprocess.run([sys.executable, "-c", LOSES_ITS_TERMINAL, marker], check=True, timeout=60)
    assert marker.read_text() == "healed, ended by SIGHUP"


def test_a_count_is_at_least_one() -> None:
    assert positive("1") == 1
    with pytest.raises(argparse.ArgumentTypeError, match="less than 1"):
        positive("0")


def test_relative_path_resolves_against_the_callers_directory(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.delenv(CALLED_FROM, raising=False)
    assert caller_path("out.jsonl") == Path.cwd() / "out.jsonl"
    monkeypatch.setenv(CALLED_FROM, str(tmp_path))
    assert caller_path("out.jsonl") == tmp_path / "out.jsonl"
    assert caller_path("/out.jsonl") == Path("/out.jsonl")
