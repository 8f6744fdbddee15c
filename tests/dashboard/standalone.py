"""Serve the dashboard without Kubernetes."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from dev.clients.kubectl import wait
from dev.host import PROJECT
from dev.machine.ports import free_port


@contextmanager
def serve_dashboard(folder: Path, url: str, *options: str) -> Iterator[tuple[str, subprocess.Popen[bytes]]]:
    """Run `matriarch serve`, and yield the link that `matriarch dashboard` prints for it, and its process."""
    port = free_port("127.0.0.1")
    log = folder / "serve.log"
    command = [sys.executable, "-m", "matriarch.cli.main", "serve", "--url", url, "--port", str(port)]
    command += ["--store", str(folder / "store"), "--unencrypted", *options]
    environment = {**os.environ, "PYTHONPATH": str(PROJECT / "operator"), "XDG_STATE_HOME": str(folder)}
    with log.open("wb") as output:
        process = subprocess.Popen(command, cwd=folder, env=environment, stdout=output, stderr=output)
    try:
        wait("matriarch serve", lambda: f":{port}/" in log.read_text(), timeout=60, show=log.read_text)
        command = [sys.executable, "-m", "matriarch.cli.main", "dashboard", "--url", url, "--no-browser"]
        link = subprocess.check_output(command, cwd=folder, env=environment, text=True, timeout=120).strip()
        assert link.startswith(f"http://localhost:{port}/")
        yield link, process
    finally:
        process.terminate()
        process.wait(30)
