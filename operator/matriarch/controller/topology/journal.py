"""The durable state of a multi-primary or sharded cluster, in the ConfigMap `<cluster>-topology`.

Every write is a compare-and-swap, which makes the operation a lock: the parent's engine, Migrations, Backups and
repairs exclude each other through it.
"""

from __future__ import annotations

import json
from typing import Any

from matriarch.common.errors import Corrupt
from matriarch.controller.env import Env
from matriarch.decide.objects import rfc3339
from matriarch.decide.topology.members import in_order
from matriarch.kube.client import Object
from matriarch.kube.kinds import KINDS
from matriarch.resources import topology
from matriarch.topology.engine import Operation

KEY = "state.json"


class StoredJournal:
    """Implements `topology.engine.Journal`. `state` also has `mode`, `engine`, and the `members` with their states."""

    def __init__(self, env: Env, config_map: Object) -> None:
        self._env = env
        self._stored = config_map
        try:
            self.state: dict[str, Any] = json.loads(config_map["data"][KEY])
            self.data: dict[str, Any] = self.state.setdefault("data", {})
        except (KeyError, ValueError, AttributeError) as error:
            raise Corrupt(
                f"ConfigMap {config_map['metadata']['name']} was edited and cannot be read; restore its {KEY}",
                reason="JournalUnreadable",
            ) from error

    @property
    def members(self) -> dict[str, str]:
        return in_order(self.state["members"])

    @property
    def operation(self) -> Operation | None:
        stored = self.state.get("operation")
        return Operation(stored["type"], stored["subject"]) if stored else None

    @property
    def allows_restore_point(self) -> bool:
        """Whether a restore point can be created beside the operation in progress.

        A rebalance can take hours. The fdw engine excludes its critical steps by locks on the coordinator.
        """
        return self.operation is None or (self.state.get("engine"), self.operation.type) == ("fdw", "rebalance")

    async def begin(self, operation: Operation) -> bool:
        if self.operation not in (None, operation):
            return False
        started = {"type": operation.type, "subject": operation.subject, "startedAt": rfc3339(self._env.now())}
        self.state.setdefault("operation", started)
        await self.save()
        return True

    async def end(self) -> None:
        self.state.pop("operation", None)
        await self.save()

    async def save(self) -> None:
        text = json.dumps({**self.state, "data": self.data}, sort_keys=True, indent=1)
        if text != self._stored["data"][KEY]:
            metadata = self._stored["metadata"]
            change = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "data": {KEY: text}}
            self._stored = await self._env.kube.patch("ConfigMap", metadata["namespace"], metadata["name"], change)


async def read_journal(env: Env, namespace: str, cluster: str) -> StoredJournal | None:
    config_map = await env.kube.get("ConfigMap", namespace, topology.journal(cluster))
    return StoredJournal(env, config_map) if config_map is not None else None


async def acquire(env: Env, namespace: str, cluster: str, operation: Operation) -> bool:
    """Start or continue an operation. Return False while another excludes it, or the cluster does not exist.

    A subject of the form `Kind/name` is released automatically when that resource is deleted.
    """
    journal = await read_journal(env, namespace, cluster)
    if journal is None:
        return False
    return await journal.begin(operation) or (operation.type == "backup" and journal.allows_restore_point)


async def release(env: Env, namespace: str, cluster: str, operation: Operation) -> None:
    """End the operation, if it is the one in progress."""
    journal = await read_journal(env, namespace, cluster)
    if journal is not None and journal.operation == operation:
        await journal.end()


async def release_abandoned(env: Env, namespace: str, journal: StoredJournal) -> None:
    """End an operation whose resource has been deleted."""
    kind, _, name = (journal.operation.subject if journal.operation else "").partition("/")
    if kind in KINDS and name and await env.kube.get(kind, namespace, name) is None:
        await journal.end()
