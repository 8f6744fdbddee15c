"""Report the agent's own actions as Events of the DatabaseCluster, which `kubectl describe` shows."""

from __future__ import annotations

import logging

from matriarch.agent.instance import Instance
from matriarch.kube.client import Object
from matriarch.kube.events import Recorder

log = logging.getLogger(__name__)


class EventReporter:
    """Record Events. The methods never raise, and wait no longer than the API client's timeout."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        # The agent logs what it does by itself.
        self._recorder = Recorder(instance.kube, "matriarch-agent", instance=instance.env.node, logs=False)

    async def info(self, reason: str, message: str) -> None:
        """Record a Normal Event."""
        if (about := self._involved_object()) is not None:
            await self._recorder.record(about, reason, message, kind="Normal")

    async def warn(self, reason: str, message: str) -> None:
        """Record a Warning Event."""
        if (about := self._involved_object()) is not None:
            await self._recorder.record(about, reason, message, kind="Warning")

    def _involved_object(self) -> Object | None:
        config = self._instance.config
        env = self._instance.env
        if config is None or not config.uid:
            return None
        metadata = {"name": env.cluster, "namespace": env.namespace, "uid": config.uid}
        return {"apiVersion": "matriarch.dev/v1alpha1", "kind": "DatabaseCluster", "metadata": metadata}
