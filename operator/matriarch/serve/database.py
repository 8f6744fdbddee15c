"""What `matriarch serve` needs from a database engine."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Any, Protocol

from matriarch.common.errors import Refused
from matriarch.jobs.spec import BackupTask
from matriarch.local.health.facts import DatabaseState, DataCheck
from matriarch.web import models


@dataclass(frozen=True, slots=True)
class Probe(DatabaseState):
    """Adds what the overview shows. The first node is the one at the URL."""

    nodes: list[models.Node]
    storage: models.Storage
    mode: str = "alone"
    file_id: int | None = None  # of a SQLite file. A restore changes it.


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """A database beside the live one."""

    url: str = field(repr=False)
    address: str
    source: str | None = None  # the name of the live PostgreSQL database
    connect_command: str
    remove_command: str


class Database(Protocol):
    engine: models.Engine
    name: str
    address: str
    """Identifies the database in messages, without user and password."""

    def reading(self) -> AbstractAsyncContextManager[None]:
        """Surround any other access to the database. Raises Refused while a restore needs it to itself."""

    async def probe(self) -> Probe: ...

    async def check_data(self) -> DataCheck:
        """Check the data, where that is cheap."""

    def backup_task(self, task: BackupTask, options: Mapping[str, Any]) -> BackupTask:
        """Complete the task with a request's options. Raises Refused if the engine lacks one of them."""

    def copy_named(self, target: str) -> Copy:
        """Return where a copy with this name goes. Raises Refused if the name or the database allows none."""

    async def has_copy(self, target: str) -> bool:
        """Return whether the name is taken. Raises MatriarchError."""


def refuse_options(options: Mapping[str, Any], supported: tuple[str, ...]) -> None:
    """Raise Refused if a request has an option that is not among `supported`."""
    for name in sorted(options.keys() - {"cluster", "namespace", *supported}):
        raise Refused(f"`matriarch serve` does not support {name} for this database: omit it.", reason="Unsupported")


def node(name: str, node_id: str, role: str) -> models.Node:
    """Return a running instance about which nothing more is known."""
    return {
        "name": name,
        "nodeId": node_id,
        "role": role,
        "state": "running",
        "ready": True,
        "upstream": None,
        "voter": False,
        "promotable": False,
        "timeline": None,
        "lsn": None,
        "lagBytes": None,
        "lagSeconds": None,
        "kubernetesNode": None,
        "message": None,
    }
