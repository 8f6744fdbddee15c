"""A working copy of the quickstart's application, in which `npx prisma` and the server run on this machine.

    copy = WorkingCopy.create(folder, DATABASE_URL="file:/tmp/codepal.db")
    copy.prisma("migrate", "deploy")
    copy.prisma("generate")
    with copy.serve() as api:
        api.create_project(api.sign_up("ann@example.com"), "Tides")

It uses the packages of npm/, which has the same versions, and the schema engine of dev/migration_tools/prisma.py.
"""

from __future__ import annotations

import contextlib
import json
import re
import shutil
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from dev.applications.packages import npm_packages
from dev.clients.kubectl import wait
from dev.codepal.schema import OVERLAYS
from dev.host import DevError
from dev.migration_tools import prisma

_DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class ApiError(DevError):
    def __init__(self, status: int, body: dict[str, str]) -> None:
        super().__init__(f"CodePal answered {status}: {body}")
        self.status = status
        self.code = body.get("code")  # Prisma's, such as P1011


@dataclass(frozen=True, slots=True)
class Api:
    """A client of the application's HTTP API. Its methods raise ApiError."""

    url: str

    def request(self, path: str, body: object = None, *, token: str = "") -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Authorization": f"Bearer {token}"})
        try:
            with _DIRECT.open(request, timeout=90) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            with error:
                raise ApiError(error.code, json.load(error)) from None

    def sign_up(self, email: str) -> str:
        """Return the new user's token."""
        return str(self.request("/users", {"email": email, "password": "example"})["token"])

    def create_project(self, token: str, name: str) -> None:
        self.request("/projects", {"name": name}, token=token)

    def projects(self, token: str) -> list[str]:
        """Return the names of the user's latest projects, the newest first."""
        return [project["name"] for project in self.request("/projects", token=token)]


@dataclass(frozen=True, slots=True)
class WorkingCopy:
    folder: Path  # app/, beside the overlays with the migrations
    variables: dict[str, str]

    @classmethod
    def create(cls, parent: Path, **variables: str) -> WorkingCopy:
        root = parent / "codepal"
        shutil.copytree(OVERLAYS, root, ignore=shutil.ignore_patterns("node_modules", "generated"))
        folder = root / "app"
        (folder / "node_modules").symlink_to(npm_packages().modules)
        for engine in prisma.SOURCE.glob("schema-engine*"):
            shutil.copy(engine, folder)
        return cls(folder, variables)

    def with_variables(self, **variables: str) -> WorkingCopy:
        return replace(self, variables=self.variables | variables)

    def run(self, *command: str, expect: int = 0) -> str:
        """Return a command's output and errors. Raises DevError unless it exits with `expect`."""
        result = subprocess.run(
            command,
            cwd=self.folder,
            env=self._environment(),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=180,
            check=False,
        )
        if result.returncode != expect:
            raise DevError(f"`{' '.join(command)}` exited with {result.returncode}:\n{result.stdout}")
        return result.stdout

    def prisma(self, *arguments: str, expect: int = 0) -> str:
        return self.run("npx", "--offline", "prisma", *arguments, expect=expect)

    @contextlib.contextmanager
    def serve(self) -> Iterator[Api]:
        """Run the server on a free local port. It needs the client from `prisma generate`."""
        log = self.folder / "server.log"
        environment = self._environment() | {"HOST": "127.0.0.1", "PORT": "0"}
        command = [str(npm_packages().node), "server.js"]
        with log.open("w") as output:
            server = subprocess.Popen(command, cwd=self.folder, env=environment, stdout=output, stderr=output)
        try:
            port = wait("CodePal", lambda: re.search(r"port (\d+)\n", log.read_text()), timeout=60, show=log.read_text)
            yield Api(f"http://127.0.0.1:{port[1]}")
        finally:
            server.kill()
            server.wait(timeout=30)

    def _environment(self) -> dict[str, str]:
        """Inherit no other variables, since a developer's DIRECT_URL would send `migrate reset` to their database."""
        tools = {
            "HOME": str(self.folder.parent),
            "PATH": npm_packages().search_path,
            "PRISMA_SCHEMA_ENGINE_BINARY": str(self.folder / "schema-engine"),
            "npm_config_update_notifier": "false",
        }
        return prisma.OFFLINE | tools | self.variables
