"""Serve the dashboard without Kubernetes."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from dev.host import PROJECT
from tests.compat.release import Checkout
from tests.support.serve import Serve


@contextmanager
def serve_dashboard(folder: Path, url: str, *options: str) -> Iterator[tuple[str, subprocess.Popen[bytes]]]:
    """Run `matriarch serve`, and yield the link that `matriarch dashboard` prints for it, and its process."""
    command = Checkout().command("serve", "--url", url, "--store", folder / "store", "--unencrypted", *options)
    environment = {**os.environ, "PYTHONPATH": str(PROJECT / "operator"), "XDG_STATE_HOME": str(folder)}
    with Serve(command, folder, environment, has_token=False) as serve:
        command = Checkout().command("dashboard", "--url", url, "--no-browser")
        link = subprocess.check_output(command, cwd=folder, env=environment, text=True, timeout=120).strip()
        assert link.startswith(f"http://localhost:{serve.port}/")
        yield link, serve.process
