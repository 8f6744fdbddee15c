"""Two sites for the site commands."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from dev.clients.kubectl import Object
from dev.clients.product import Cluster


@dataclass(frozen=True)
class Sites:
    """Two clusters of the same name. The contexts `east` and `west` lead to them, and `lost` to a closed port."""

    east: Cluster
    west: Cluster
    kubeconfig: Path

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        command = [sys.executable, "-m", "matriarch.cli.main", *arguments, "orders", "--timeout", "180", "-o", "json"]
        environment = os.environ | {"KUBECONFIG": str(self.kubeconfig)}
        return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def run(self, *arguments: str, refused: str = "") -> Object:
        with self.start(*arguments) as process:
            try:
                output, errors = process.communicate(timeout=360)
            finally:
                process.kill()
        print(errors, output)
        assert process.returncode == (1 if refused else 0)
        assert not refused or f"[{refused}]" in errors
        return dict(json.loads(output or "{}"))
