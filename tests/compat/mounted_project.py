"""Run the command in a project that appears at the same path on every machine.

A SQLite chain and a project's saved results belong to the database's absolute path. At another path they would count
as those of another database, and a test would not show what happens after an upgrade in place.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from dev.clients.kubectl import wait
from tests.compat.postgres import background
from tests.compat.release import Checkout

MOUNT_POINT = "/tmp/matriarch-compat"  # It stays empty: each command has a mount namespace of its own.
_ENTER = f'mkdir -p {MOUNT_POINT}; mount --bind "$0" {MOUNT_POINT}; cd {MOUNT_POINT}; exec "$@"'


@dataclass(frozen=True, slots=True)
class MountedProject(Checkout):
    """A checkout whose commands see `working_directory` at `MOUNT_POINT`. This needs root."""

    def command(self, *arguments: object, script: str = "matriarch") -> list[str]:
        command = Checkout.command(self, *arguments, script=script)
        return ["unshare", "--mount", "sh", "-ec", _ENTER, str(self.working_directory), *command]

    @contextlib.contextmanager
    def serving(self, env: Mapping[str, str] | None = None) -> Iterator[Path]:
        """Run `serve` during the block, and yield its log."""
        log = self.working_directory.with_suffix(".log")
        with background(self.command("serve", "--port", 0), log, self.environment(env)):
            yield log

    def wait_until_stored(self, env: Mapping[str, str] | None = None) -> str:
        """Wait until `status` reports that all earlier writes can be restored. Return a time with that state."""
        written = datetime.now(UTC)

        def is_stored() -> bool:
            until = self.assessment(env)["recoverableUntil"]
            return until is not None and datetime.fromisoformat(until) > written

        wait("the stored changes", is_stored, timeout=240, poll=1)
        return datetime.now(UTC).isoformat()

    def assessment(self, env: Mapping[str, str] | None = None) -> dict[str, Any]:
        """Return that part of `status`, which exits with 1 if it lists a problem."""
        result = self.run(self.command("status", "-o", "json"), env)
        assert result.stdout, result.stderr
        return json.loads(result.stdout)["assessment"]
