"""A full pipe to the log must not hold up PID 1."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import matriarch

CODE = """
import os, sys, time
from matriarch.agent.console import Console
console = Console("supervisor")
began = time.monotonic()
for n in range(3000):
    console.log(f"line {n} " + "x" * 100)
lost = console.lost
os.write(3, f"{lost} {time.monotonic() - began}".encode())
sys.stdin.readline()
console.log("last")
"""


def test_lines_are_dropped_and_counted_when_pipe_is_full() -> None:
    reader, writer = os.pipe()
    report, reported = os.pipe()
    process = subprocess.Popen(
        [sys.executable, "-c", f"import os; os.dup2({reported}, 3)\n{CODE}"],
        stdin=subprocess.PIPE,
        stderr=writer,
        pass_fds=(reported,),
        env={"PYTHONPATH": str(Path(matriarch.__path__[0]).parent)},
    )
    os.close(writer)
    os.close(reported)
    lost, seconds = os.read(report, 100).split()  # arrives before any log line has been read
    assert int(lost) > 1000
    assert float(seconds) < 5
    with os.fdopen(reader) as lines:
        for n in range(3000 - int(lost)):
            line = json.loads(lines.readline())
            assert (line["logger"], line["message"].split()[1]) == ("supervisor", str(n))
        assert process.stdin is not None
        process.stdin.write(b"\n")
        process.stdin.close()
        assert json.loads(lines.readline())["message"].startswith(f"{lost.decode()} ")
        assert json.loads(lines.readline())["message"] == "last"
    assert process.wait(10) == 0
    os.close(report)


def test_the_agent_logs_json_and_does_not_wait_for_a_pipe_that_is_never_read() -> None:
    code = """
import logging
from matriarch.agent.log_handler import configure_console_logging
configure_console_logging()
try:
    raise ValueError("é" * 9000 + "cause")
except ValueError:
    logging.getLogger("matriarch.agent").exception("two\\nlines")
for n in range(3000):
    logging.info("x" * 100)
"""
    env = {"PYTHONPATH": str(Path(matriarch.__path__[0]).parent)}
    with subprocess.Popen([sys.executable, "-c", code], stderr=subprocess.PIPE, env=env) as process:
        assert process.wait(20) == 0
        first, *others = map(json.loads, process.stderr)
    assert (first["level"], first["logger"], first["message"]) == ("error", "matriarch.agent", "two\nlines")
    assert first["trace"].endswith("écause")
    assert 0 < len(others) < 3000
