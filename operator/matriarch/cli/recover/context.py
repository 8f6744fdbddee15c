"""What the steps of a running recovery share. Every step can be repeated after an interruption."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from matriarch.cli.kubernetes.cluster import condition, poll
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.terminal import ProgressNotes
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.cluster import stale_status
from matriarch.decide.recover.outcome import StepResult
from matriarch.kube.client import Object
from matriarch.kube.current_status import with_current_status

POLL_SECONDS = 1.0
MANAGER = "matriarch-recover"
"""The field manager of the objects that steps apply."""


class StepFailed(Refused):
    """Repeating the step cannot help. The next run starts from a new diagnosis."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    kube: PodClient
    namespace: str
    cluster: str
    timeout: float
    """Seconds that one wait may take."""
    evidence_directory: Path = Path()

    async def patch_cluster(self, name: str, change: Object) -> Object:
        return await self.kube.patch("DatabaseCluster", self.namespace, name, change)

    async def poll_cluster(self, name: str, awaited: str) -> AsyncIterator[Object]:
        """Yield the cluster whenever its status reflects its spec, and show its progress.

        Polling continues while the API server is unavailable. Raises Unavailable after the timeout.
        """
        progress = ProgressNotes()
        message = "the API server is unavailable"
        async for cluster in poll(self.kube, "DatabaseCluster", self.namespace, name, self.timeout, POLL_SECONDS):
            message = "the operator has not seen the latest change yet"
            if (cluster.get("status") or {}).get("observedGeneration") == cluster["metadata"]["generation"]:
                yield cluster
                message = condition(cluster, "Ready").get("message", "")
            progress.update(f"  waiting for {awaited}: {message}")
        raise Unavailable(f"Waited {self.timeout:g} s for {awaited}: {message}", reason="TimedOut")

    async def wait_for_primary(self, name: str) -> str:
        """Return the instance that accepts writes."""
        async for cluster in self.poll_cluster(name, f"a primary of {name}"):
            staleness = condition(await with_current_status(self.kube, cluster), stale_status.CONDITION)
            if (primary := cluster["status"].get("primary")) and staleness.get("reason") != stale_status.LEASE_AHEAD:
                break
        return str(primary)


def done(*notes: str, loss_seconds: int | None = 0) -> StepResult:
    return StepResult(finished=datetime.now(UTC), loss_seconds=loss_seconds, notes=notes)
