"""Run `matriarch serve` as a process, and call its REST API."""

from __future__ import annotations

import copy
import http.client
import json
import signal
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Self

from dev.clients.kubectl import wait
from dev.machine.ports import free_port

PATIENCE = 180.0  # seconds; the machine may be busy
TOKEN = "token-of-the-tests"
BACKUPS = "/api/database/backup"  # spelled out, because the server may be of another release


def token_option(folder: Path) -> list[str]:
    """Save TOKEN in `folder`, and return the option that gives it to `serve`."""
    file = folder.absolute() / "serve.token"
    file.touch(mode=0o600)
    file.write_text(f"{TOKEN}\n")
    return ["--token-file", str(file)]


class Client:
    def __init__(self, port: int, log: Path, token: str | None = TOKEN) -> None:
        self.port = port
        self.log = log
        self.token = token

    def with_token(self, token: str | None) -> Client:
        other = copy.copy(self)
        other.token = token
        return other

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("localhost", self.port, timeout=PATIENCE)

    @property
    def output(self) -> str:
        return self.log.read_text()

    def request(self, method: str, path: str, body: object = None, **headers: str) -> http.client.HTTPResponse:
        all_headers = {"Content-Type": "application/json"} | {name.replace("_", "-"): v for name, v in headers.items()}
        if self.token is not None:
            all_headers["Authorization"] = f"Bearer {self.token}"
        with closing(self.connect()) as connection:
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
        result = self.await_end(started)
        assert result["state"] == expected, result
        return result

    def await_end(self, operation: Mapping[str, Any]) -> Any:
        def ended() -> Any:
            found = self.get(operation["watch"])
            return found if found["completed"] else None

        return wait("the end of the operation", ended, timeout=PATIENCE, poll=0.1, show=self.log.read_text)

    def await_event(self, reason: str, count: int = 1) -> None:
        wait(f"the event {reason}", lambda: self.output.count(f" {reason}: ") >= count, timeout=PATIENCE, poll=0.05)


class Serve(Client):
    """As a context manager, it waits until the server listens, and stops it afterwards."""

    def __init__(
        self, command: Sequence[object], folder: Path, environment: Mapping[str, str], *, has_token: bool = True
    ) -> None:
        """`command` is the whole command line, except for the port and the token."""
        port = free_port("127.0.0.1")
        super().__init__(port, folder.absolute() / f"serve-{port}.log", TOKEN if has_token else None)
        arguments = [*map(str, command), "--port", str(port), *(token_option(folder) if has_token else ())]
        self._launch = partial(subprocess.Popen, arguments, cwd=folder, env=environment, stdin=subprocess.DEVNULL)
        self.start()

    def start(self) -> None:
        """After `stop` or `kill`, this starts it again on the same port."""
        with self.log.open("w") as log:
            self.process = self._launch(stdout=log, stderr=log)

    def __enter__(self) -> Self:
        try:
            self.await_listening()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        self.stop()
        assert error_type or "Traceback" not in self.output, self.output

    @property
    def is_running(self) -> bool:
        return self.process.poll() is None

    def await_listening(self) -> None:
        def has_started() -> bool:
            return "http://localhost" in self.output or not self.is_running

        wait("matriarch serve", has_started, timeout=PATIENCE, poll=0.05, show=self.log.read_text)
        assert self.is_running, self.output

    def pause(self) -> None:
        self.process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def stop(self) -> int:
        """Return the exit code."""
        self.resume()
        self.process.terminate()
        return self.process.wait(PATIENCE)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(PATIENCE)
