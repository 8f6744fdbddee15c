"""Run `matriarch serve` as a process, and run Schemathesis against a server."""

from __future__ import annotations

import http.client
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dev.clients.kubectl import wait
from dev.generate import openapi
from dev.host import PROJECT
from dev.machine.ports import free_port
from matriarch.web.routes import BACKUPS, ROUTES

KEY = "5f" * 16 + "0123456789abcdef" * 2
TOKEN = "token-of-the-tests"
# A plain `pip install .` has none of the operator's dependencies.
_MAIN = """
import sys
sys.modules.update(dict.fromkeys(["kopf", "prometheus_client", "tzdata"]))
from matriarch.cli.main import main
main()
"""


def token_option(folder: Path) -> list[str]:
    """Save TOKEN in `folder`, and return the option that gives it to `serve`."""
    file = folder.absolute() / "serve.token"
    file.touch(mode=0o600)
    file.write_text(f"{TOKEN}\n")
    return ["--token-file", str(file)]


@dataclass(frozen=True)
class Server:
    port: int
    log: Path
    token: str | None = TOKEN

    def request(self, method: str, path: str, body: object = None, **headers: str) -> http.client.HTTPResponse:
        all_headers = {"Content-Type": "application/json"} | {name.replace("_", "-"): v for name, v in headers.items()}
        if self.token is not None:
            all_headers["Authorization"] = f"Bearer {self.token}"
        with closing(http.client.HTTPConnection("localhost", self.port, timeout=60)) as connection:
            connection.request(
                method, path, None if body is None else json.dumps(body), all_headers | {"Connection": "close"}
            )
            return connection.getresponse()

    def call(self, method: str, path: str, body: object = None, **headers: str) -> tuple[int, Any]:
        with self.request(method, path, body, **headers) as response:
            return response.status, json.load(response)

    def get(self, path: str) -> Any:
        status, body = self.call("GET", path)
        assert status == 200, body
        return body

    def refusal(self, method: str, path: str, body: object = None, **headers: str) -> tuple[int, str]:
        status, problem = self.call(method, path, body, **headers)
        return status, problem.get("reason")

    def finish(self, body: object, expected: str = "Complete", **headers: str) -> Any:
        """Start a backup or a restore, and poll it until it has ended."""
        status, started = self.call("POST", BACKUPS, body, **headers)
        assert status == 202, started

        def ended() -> Any:
            found = self.get(started["watch"])
            return found if found["completed"] else None

        result = wait("the end of the operation", ended, timeout=120, show=self.log.read_text)
        assert result["state"] == expected, result
        return result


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
) -> Iterator[Server]:
    server = Server(free_port("127.0.0.1"), folder / "serve.log", TOKEN if has_token else None)
    if has_token:
        options = (*token_option(folder), *options)
    with server.log.open("w") as log:
        arguments = serve_arguments(folder, "--url", url, "--port", str(server.port), *options, **variables)
        process = subprocess.Popen(**arguments, stdout=log, stderr=log)
    try:
        output = server.log.read_text
        wait("the server", lambda: "http://localhost" in output() or process.poll(), timeout=180, show=output)
        assert process.poll() is None, output()
        yield server
    finally:
        process.terminate()
        code = process.wait(timeout=60)
    assert code == exit_code, server.log.read_text()
    assert "Traceback" not in server.log.read_text()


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
