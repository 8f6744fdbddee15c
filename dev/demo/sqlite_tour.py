"""What `make demo` shows on a machine that cannot run Kubernetes: the command's own tour, `matriarch demo`."""

from __future__ import annotations

import subprocess
import sys

from dev.clusters.cluster import REQUIREMENTS

_TIMEOUT_SECONDS = 1800


def run(obstacle: str) -> int:
    """Run the tour, explain what it left out, and return its exit code."""
    print("Kubernetes cannot run here, so this is the SQLite tour.\n", flush=True)
    command = [sys.executable, "-m", "matriarch.cli.main", "demo", "--no-serve"]
    code = subprocess.run(command, timeout=_TIMEOUT_SECONDS, check=False).returncode
    print("\nThe operator did not run, so the demo showed no PostgreSQL cluster, failover or undo.")
    print(f"Docker with kind is not available, and {obstacle}.")
    print(REQUIREMENTS)
    return code
