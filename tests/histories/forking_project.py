"""A project whose commands start faster. See fork_server.py."""

from __future__ import annotations

import json
import subprocess
import sys
from functools import cached_property
from pathlib import Path
from typing import Any

from tests.support.project import Project


class ForkingProject(Project):
    @cached_property
    def _output(self) -> Path:
        return Path(self.variables["HOME"])

    @cached_property
    def _server(self) -> subprocess.Popen[str]:
        script = Path(__file__).with_name("fork_server.py")
        command = [sys.executable, "-P", script, self.checkout.scripts()["matriarch"], self._output]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        return subprocess.Popen(command, cwd=self.folder, env=self.environment, **pipes)

    def execute(self, arguments: list[str], timeout: float, **options: Any) -> subprocess.CompletedProcess[str]:
        if options:
            return super().execute(arguments, timeout, **options)
        print(json.dumps({"arguments": arguments, "timeout": timeout}), file=self._server.stdin, flush=True)
        code = json.loads(self._server.stdout.readline())
        if code is None:
            raise subprocess.TimeoutExpired(arguments, timeout)
        output = ((self._output / name).read_text() for name in ("stdout", "stderr"))
        return subprocess.CompletedProcess(arguments, code, *output)

    def close(self) -> None:
        self._server.kill()
        self._server.communicate(timeout=60)
