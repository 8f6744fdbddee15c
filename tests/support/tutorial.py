"""Run a page of the manual as a reader would, and compare the output with the page's."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from dev.host import PROJECT

_END = "END OF COMMAND, exit code"


def install_command(folder: Path) -> Path:
    """Write a `matriarch` that runs these sources, and return its folder."""
    command = folder / "bin/matriarch"
    command.parent.mkdir()
    program = shlex.join(["env", f"PYTHONPATH={PROJECT / 'operator'}", sys.executable, "-m", "matriarch.cli.main"])
    command.write_text(f'#!/bin/sh\nexec {program} "$@"\n')
    command.chmod(0o755)
    return command.parent


def follow(page: str, folder: Path, environment: Mapping[str, str], timeout: int) -> None:
    """Save the YAML blocks that begin with a file's name, and run the console blocks in one shell."""
    text = (PROJECT / page).read_text()
    for name, content in re.findall(r"(?s)```yaml\n# (\S+)\n(.*?)```", text):
        (folder / name).write_text(content)
    session = "".join(re.findall(r"(?s)```console\n(.*?)```", text))
    steps = re.findall(r"(?m)^\$ (.*)\n((?:(?!\$ ).*\n)*)", session)
    script = "exec 2>&1\n" + "".join(f'{command}\necho "{_END} $?"\n' for command, _ in steps)

    command = ["timeout", str(timeout), "bash", "-c", script]
    ran = subprocess.run(
        command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    print(ran.stdout)

    results = re.findall(rf"(?s)(.*?){_END} (\d+)\n", ran.stdout)
    for (line, shown), (output, exit_code) in zip(steps, results, strict=True):
        assert (exit_code != "0") == ("error: " in shown), f"{line}\n{output}"
        assert re.fullmatch(_pattern(shown), " ".join(output.split())), f"{line}\n{output}"


def _pattern(shown: str) -> str:
    """Spacing does not count, and `…` stands for any text."""
    return ".*".join(re.escape(" ".join(part.split())) for part in shown.split("…"))
