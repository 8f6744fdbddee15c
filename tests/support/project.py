"""An application's folder, in which the command and `serve` run as processes, as they do for a user."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from dev.servers.s3 import S3Server
from tests.compat.release import Checkout
from tests.support.serve import Serve


class Project:
    """The programs get none of the caller's keys or credentials, and keep all their files in the folder."""

    def __init__(
        self,
        folder: Path,
        variables: Mapping[str, str] | None = None,
        checkout: Checkout | None = None,
        *,
        show: Callable[[str], None] = print,
    ) -> None:
        """`checkout` selects the sources of another release. `show` gets each command and its output."""
        self._show = show
        self.folder = folder
        self.checkout = checkout or Checkout()
        self.processes: list[Serve] = []
        self.variables = {"HOME": str(folder), "XDG_DATA_HOME": str(folder / "data-home"), **(variables or {})}
        folder.mkdir(parents=True, exist_ok=True)

    @property
    def environment(self) -> dict[str, str]:
        return self.checkout.environment(self.variables)

    def write_settings(self, name: str, settings: Mapping[str, object]) -> None:
        (self.folder / name).write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    def attempt(self, *arguments: object, timeout: float = 600, **options: Any) -> subprocess.CompletedProcess[str]:
        """Run the command to its end, whatever its exit code. `options` go to `subprocess.run`."""
        words = list(map(str, arguments))
        result = self.execute(words, timeout, **options)
        output = result.stderr + result.stdout[:3000]
        self._show(f"$ matriarch {' '.join(words)}  # exit code {result.returncode}\n{output}")
        return result

    def execute(self, arguments: list[str], timeout: float, **options: Any) -> subprocess.CompletedProcess[str]:
        command = self.checkout.command(*arguments)
        options = {"cwd": self.folder, "env": self.environment, "stdin": subprocess.DEVNULL, **options}
        return subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False, **options)

    def run(self, *arguments: object) -> Any:
        """Return the command's JSON result."""
        result = self.attempt(*arguments, "-o", "json")
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout)

    def refusal(self, *arguments: object) -> str:
        """Return the reason of the command's error."""
        result = self.attempt(*arguments)
        assert result.returncode != 0
        return reason_of(result.stderr)

    def serve(self, *arguments: object, patch: str = "", has_token: bool = True, **variables: str) -> Serve:
        """Start `serve`, without waiting for it. `patch` is Python code that runs in its process first."""
        command = self.checkout.command("serve", *arguments)
        script = command.index("-c") + 1
        command[script] = f"{patch}\n{command[script]}"
        self.processes.append(Serve(command, self.folder, self.environment | variables, has_token=has_token))
        return self.processes[-1]


def reason_of(error: str) -> str:
    """Return the last word in square brackets, or an empty string."""
    return ["", *re.findall(r"\[(\w+)\]", error)][-1]


def bucket_settings(server: S3Server) -> dict[str, str]:
    return {
        "BACKUP_STORE": "s3://backups/shop",
        "BACKUP_S3_BUCKET": "backups",
        "BACKUP_S3_ENDPOINT": server.endpoint,
        "BACKUP_S3_ACCESS_KEY": server.access_key,
        "BACKUP_S3_SECRET_KEY": server.secret_key,
    }
