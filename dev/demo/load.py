"""The demo's load: the benchmarks' client in a Pod, where it writes through the write Service as an application would.

The client logs each attempt to a file in its Pod. All times are from that Pod's clock, so the latency of the API server
does not affect the measured outage.
"""

from __future__ import annotations

from pathlib import Path

from bench.common import client
from bench.common.write_gaps import Attempt, Figures, figures, parse
from dev.clients.kubectl import wait
from dev.clients.product import Cluster, Database
from dev.demo import pods, tunnels

NAME = "load"
LOG = "/data/load.log"
MAX_SECONDS = 900  # The client stops by itself if the demo is killed.


class Load:
    """Four clients that write to a cluster between `start` and `stop`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._kubectl = cluster.kubectl
        self._namespace = cluster.namespace
        self._run = client.Run.now()
        self._attempts: list[Attempt] = []

    def start(self, image: str) -> None:
        """Start the Pod. The image must have Python and asyncpg."""
        source = {"client.py": Path(client.__file__).read_text()}
        config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}, "data": source}
        self._kubectl.apply(config_map, namespace=self._namespace)
        uri = {"secretKeyRef": {"name": f"{self._cluster.name}-app", "key": "uri"}}
        container = {
            "image": image,
            "command": ["python", "/source/client.py"],
            "args": [f"--log={LOG}", f"--run={self._run.number}", f"--seconds={MAX_SECONDS}"],
            "env": [{"name": "DATABASE_URL", "valueFrom": uri}],
            "volumeMounts": [{"name": "source", "mountPath": "/source"}],
        }
        volume = {"name": "source", "configMap": {"name": NAME}}
        pods.start(self._kubectl, self._namespace, NAME, container, [volume], restart=False)
        wait("the load's first write", self.acknowledged, timeout=60, show=self._describe)

    def stop(self) -> None:
        self._kubectl.delete("pod", NAME, self._namespace, "--wait=false")

    def _read_log(self) -> list[Attempt]:
        """Fetch the new lines of the log, and return all attempts so far."""
        first_line = f"+{len(self._attempts) + 1}"
        text = self._kubectl.run("exec", NAME, "-n", self._namespace, "--", "tail", "-n", first_line, LOG)
        self._attempts += parse(text.splitlines(keepends=True))
        return self._attempts

    def _describe(self) -> str:
        errors = sorted({attempt.error for attempt in self._attempts[-50:] if attempt.error})
        return "\n".join([*errors, self._kubectl.run("logs", NAME, "-n", self._namespace, "--tail=20")])

    def acknowledged(self) -> int:
        """Return the number of acknowledged writes."""
        return sum(attempt.outcome == "ok" for attempt in self._read_log())

    def now(self) -> int:
        """Return the time of the latest attempt, in nanoseconds of the Pod's monotonic clock."""
        return self._read_log()[-1].ended

    def wait_for_writes(self, count: int) -> None:
        """Wait until `count` more writes are acknowledged."""
        total = self.acknowledged() + count
        wait(f"{count} more writes", lambda: self.acknowledged() >= total, timeout=60, poll=1, show=self._describe)

    def measure(self, fault: int) -> Figures:
        """Return the longest outage since the time `fault`, and the acknowledged writes that the database lacks."""
        until = self.now()  # The log is read first, so the database must have every write that it acknowledges.
        with tunnels.to_primary(self._cluster) as uri:
            sql = "SELECT id FROM outage_writes WHERE id >= $1 AND id < $2"
            present = {row[0] for row in Database(uri, {}).rows(sql, *self._run.bounds)}
        return figures(self._attempts, present, fault=fault, until=until)
