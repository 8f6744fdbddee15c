"""Run `matriarch serve` as a process, and run Schemathesis against a server."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from dev.generate import openapi
from dev.host import PROJECT
from matriarch.web.routes import ROUTES
from tests.support.serve import Serve

KEY = "5f" * 16 + "0123456789abcdef" * 2
# A plain `pip install .` has none of the operator's dependencies.
_MAIN = """
import sys
sys.modules.update(dict.fromkeys(["kopf", "prometheus_client", "tzdata"]))
from matriarch.cli.main import main
main()
"""


def serve_arguments(folder: Path, *options: str, **variables: str) -> dict[str, Any]:
    """Return the arguments for `subprocess` that run `matriarch serve` in `folder`."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("BACKUP_")}
    environment |= {"PYTHONPATH": str(PROJECT / "operator"), "XDG_STATE_HOME": str(folder / "state")}
    environment |= {"BACKUP_ENCRYPTION_KEY": KEY, "BACKUP_SCHEDULE": "off", **variables}
    arguments = [sys.executable, "-c", _MAIN, "serve", "--store", "backups", *options]
    return {"args": arguments, "env": {name: value for name, value in environment.items() if value}, "cwd": folder}


@contextmanager
def serving(
    folder: Path, url: str, *options: str, has_token: bool = True, exit_code: int = 0, **variables: str
) -> Iterator[Serve]:
    arguments = serve_arguments(folder, "--url", url, *options, **variables)
    with Serve(arguments["args"], folder, arguments["env"], has_token=has_token) as server:
        yield server
    assert server.process.returncode == exit_code, server.output


def fuzz_api(url: str, *options: str) -> None:
    """Fail if Schemathesis gets a 5xx, or a response that the OpenAPI document does not describe."""
    subprocess.run(["sh", PROJECT / "dev/setup.sh", "api-fuzzer"], check=True)
    checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"
    arguments = [
        PROJECT / "build/api-fuzzer-venv/bin/schemathesis", "run", openapi.PATH, "--url", url, "--checks", checks,
        "--phases", "fuzzing", "--seed", "1", "--max-examples", "10", "--generation-database", "none",
        "--rate-limit", "80/s", "--max-redirects", "0", "--suppress-health-check", "all", "--no-color", *options,
    ]  # fmt: skip
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    with tempfile.TemporaryDirectory() as folder:
        result = subprocess.run(arguments, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout[-8000:] + result.stderr
    assert f"Tested: {len(ROUTES)}" in result.stdout, result.stdout
