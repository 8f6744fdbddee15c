"""Ctrl-C lets a command clean up. A second Ctrl-C ends it even if the clean-up hangs."""

from __future__ import annotations

import os
import signal
import subprocess
import sys

import pytest

from dev.host import PROJECT

COMMAND = """
import asyncio, sys
from matriarch.cli import terminal

async def work():
    try:
        print("works", flush=True)
        await asyncio.sleep(600)
    finally:
        print("tidies up", flush=True)
        await asyncio.to_thread(sys.stdin.readline)  # as a call to a store: it can't be cancelled

terminal.run(work())
"""


@pytest.mark.parametrize(("again", "message"), [(False, "no partial results"), (True, "without cleaning up")])
def test_interrupt_reports_whether_cleanup_finished(again: bool, message: str) -> None:
    env = {**os.environ, "PYTHONPATH": str(PROJECT / "operator")}
    pipe = subprocess.PIPE
    argv = [sys.executable, "-c", COMMAND]
    with subprocess.Popen(argv, env=env, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as command:
        try:
            assert command.stdout.readline() == "works\n"
            command.send_signal(signal.SIGINT)
            assert command.stdout.readline() == "tidies up\n"
            if again:
                command.send_signal(signal.SIGINT)
            else:
                command.stdin.close()
            assert command.wait(60) == 130
            assert message in command.stderr.read()
        finally:
            command.kill()
