"""Access an instance from inside: the files on its volume, its processes, and its database as the superuser."""

from __future__ import annotations

import contextlib
import os
import signal
from dataclasses import dataclass

from bench.common.processes import Process, pod_processes
from dev.clients.kubectl import Object, wait
from dev.clients.product import Cluster
from dev.host import DevError
from matriarch.postgres.lsn import parse_lsn

VOLUME = "/var/lib/matriarch"
PSQL = ("psql", "-h", "/run/matriarch/pg", "-U", "postgres", "-XAtq")


@dataclass(frozen=True, slots=True)
class PodShell:
    """One instance of a cluster."""

    cluster: Cluster
    instance: str

    def run(self, *command: str, timeout: float = 60) -> str:
        """Run a command in the container, and return its output."""
        pod_arguments = (self.instance, "-n", self.cluster.namespace)
        return self.cluster.kubectl.run("exec", *pod_arguments, "--", *command, timeout=timeout).strip()

    def python(self, code: str, timeout: float = 60) -> str:
        return self.run("python3", "-c", code, timeout=timeout)

    def sql(self, statement: str, database: str = "app", timeout: float = 60) -> str:
        """Run a statement as the superuser over the local socket, and return psql's unaligned output."""
        return self.run(*PSQL, "-d", database, "-c", statement, timeout=timeout)

    def processes(self, word: str) -> list[Process]:
        """Return the PostgreSQL processes whose title contains `word`, with their PIDs on the host."""
        found = pod_processes(self.cluster.pod(self.instance)["metadata"]["uid"])
        return [p for p in found if p.name == "postgres" and word in _title(p.pid)]

    def signal(self, word: str, number: signal.Signals) -> None:
        """Signal each PostgreSQL process whose title contains `word`. Fail if there is none."""
        processes = self.processes(word)
        if not processes:
            raise DevError(f"no process of {self.instance} is called {word}")
        for process in processes:
            os.kill(process.pid, number)

    def free(self) -> int:
        """Return the free space on the volume, in bytes."""
        return int(self.python(f"import os; s = os.statvfs('{VOLUME}'); print(s.f_bavail * s.f_frsize)"))

    def fill_volume(self, leave: int) -> None:
        """Fill the volume with an unrelated file, leaving `leave` bytes free."""
        code = (
            f"import os; s = os.statvfs('{VOLUME}'); n = s.f_bavail * s.f_frsize - {leave}\n"
            f"f = open('{VOLUME}/stranger', 'ab'); os.posix_fallocate(f.fileno(), f.tell(), n)"
        )
        self.python(code)

    def remove_filler(self) -> None:
        self.run("rm", "-f", f"{VOLUME}/stranger")

    def status(self) -> Object:
        """Return this instance's entry in the DatabaseCluster's status."""
        found = [i for i in self.cluster.status()["instanceStatuses"] if i["name"] == self.instance]
        return dict(found[0])


def _title(pid: int) -> str:
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as file:  # noqa: PTH123 - hot path
            return file.read().replace(b"\0", b" ").decode(errors="replace")
    except OSError:
        return ""


def condition_of(cluster: Cluster, kind: str) -> Object:
    """Return the cluster's condition of this type, or {} if it has none."""
    return next((dict(c) for c in cluster.status().get("conditions", []) if c["type"] == kind), {})


def wait_condition(
    cluster: Cluster, kind: str, reason: str, *, status: str | None = None, timeout: float = 60
) -> Object:
    """Wait until the condition has this reason and, if given, this status."""

    def matching_condition() -> Object | None:
        found = condition_of(cluster, kind)
        return found if found.get("reason") == reason and status in (None, found.get("status")) else None

    return wait(
        f"{kind} of {cluster.name} with reason {reason}", matching_condition, timeout=timeout, show=cluster.describe
    )


def wait_archived(cluster: Cluster, *, timeout: float = 240, poll: float = 1.0) -> None:
    """Wait until all commits so far are archived. A change of the LSN in the status would not prove that."""
    # This is a write, without which an idle cluster would store no WAL.
    written = parse_lsn(str(cluster.database().value("SELECT pg_logical_emit_message(true, 'test', '')::text")))

    def stored() -> bool | None:
        archived_lsn = (cluster.status().get("walArchive") or {}).get("lastLsn")
        return (archived_lsn is not None and parse_lsn(archived_lsn) >= written) or None

    wait("all WAL until now in the archive", stored, timeout=timeout, poll=poll, show=cluster.describe)


def event_messages(cluster: Cluster, reason: str) -> list[str]:
    """Return the messages of the cluster's Events with this reason."""
    uid = (cluster.get() or {})["metadata"]["uid"]
    found = cluster.kubectl.list("event", cluster.namespace)
    return [e["message"] for e in found if e["reason"] == reason and e["involvedObject"].get("uid") == uid]


def _freeze(cluster: Cluster, *instances: str) -> None:
    """Stop the processes of Pods that are about to be deleted, so that a primary cannot switch over."""
    found = [process for name in instances for process in pod_processes(cluster.pod(name)["metadata"]["uid"])]
    for process in found:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, signal.SIGSTOP)


def crash_instance(cluster: Cluster, instance: str) -> None:
    """Delete a Pod without a shutdown, and keep its volume."""
    _freeze(cluster, instance)
    cluster.kubectl.run("delete", "pod", instance, "-n", cluster.namespace, "--grace-period=0", "--force")


def lose_instances(cluster: Cluster, *instances: str) -> None:
    """Delete Pods without a shutdown, and their volumes."""
    _freeze(cluster, *instances)
    namespace_option = ("-n", cluster.namespace)
    cluster.kubectl.run("delete", "pvc", *instances, *namespace_option, "--wait=false")
    cluster.kubectl.run("delete", "pod", *instances, *namespace_option, "--grace-period=0", "--force")
