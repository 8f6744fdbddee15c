"""`matriarch report`: gather a redacted support bundle. It reads no Secret."""

from __future__ import annotations

import asyncio
import contextlib
import io
import json
import os
import platform
import tarfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, BinaryIO

import msgspec

from matriarch import __version__
from matriarch.cli.kubernetes.cluster import call, get_cluster
from matriarch.cli.kubernetes.logs import PARALLEL_READS, Container, cluster_labels, containers_of, read_entries
from matriarch.cli.kubernetes.monitor import Monitor
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.kubernetes.redaction import hide_credentials, redact_entry, redact_object
from matriarch.cli.kubernetes.safe_messages import has_safe_log
from matriarch.cli.terminal import show_result
from matriarch.common.console import note, printable
from matriarch.common.errors import MatriarchError, Refused
from matriarch.kube.client import Object
from matriarch.resources.names import CLUSTER_LABEL

MAX_OBJECTS = 500  # of each kind, newest first
MAX_LOGS = 40  # containers, instances first
MAX_LINES = 2000  # of each container
_LOG_TIMEOUT = 30.0  # seconds
_INSTANCE_NUMBERS = range(1, 10)  # The events of these Pods are included even if the Pod no longer exists.


@dataclass(slots=True)
class Bundle:
    files: dict[str, str] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)
    """Why each missing part is missing."""

    def add(self, name: str, document: Any) -> None:
        self.files[f"{name}.json"] = json.dumps(document, indent=2) + "\n"

    @contextlib.contextmanager
    def part(self, name: str) -> Iterator[None]:
        """Note an error in the block, and continue without this part."""
        try:
            yield
        except (MatriarchError, TimeoutError) as error:
            self.skipped[name] = hide_credentials(str(error)) or "no response"

    def add_objects(self, name: str, objects: list[Object]) -> None:
        objects = sorted(objects, key=lambda obj: obj["metadata"].get("creationTimestamp") or "", reverse=True)
        self.add(name, [redact_object(obj) for obj in objects[:MAX_OBJECTS]])
        if len(objects) > MAX_OBJECTS:
            self.skipped[f"older {name}"] = f"only the newest {MAX_OBJECTS} of {len(objects)} are included"


def report(name: str, namespace: str | None, file: Path | None, *, as_json: bool) -> None:
    folder = f"{name}-report-{datetime.now(UTC):%Y%m%d-%H%M%S}"
    path = Path(os.path.expanduser(file or f"{folder}.tar.gz"))  # noqa: PTH111 - Path's raises for an unknown user

    async def work(kube: PodClient, current_namespace: str) -> Bundle:
        cluster = await get_cluster(kube, current_namespace, name)
        with _new_file(path) as output:
            bundle = await gather(kube, cluster)
            write_archive(bundle, folder, output)
        return bundle

    bundle = call(work, namespace, interrupted="no file was written")
    for part, reason in bundle.skipped.items():
        note(printable(f"skipped {part}: {reason}"))
    show_result(
        {"file": str(path), "contents": sorted(bundle.files), "skipped": bundle.skipped}, str(path), as_json=as_json
    )
    note("The bundle names tables, roles, hosts and buckets. Read it before you share it.")


@contextlib.contextmanager
def _new_file(path: Path) -> Iterator[BinaryIO]:
    """Create a file that only its owner can read, and remove it if the block fails."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            with os.fdopen(descriptor, "wb") as output:
                yield output
        except BaseException:
            path.unlink()
            raise
    except OSError as error:
        raise Refused(f"Cannot write {path}: {error.strerror}. Choose another --file.", reason="Usage") from error


def write_archive(bundle: Bundle, folder: str, output: BinaryIO) -> None:
    with tarfile.open(fileobj=output, mode="w:gz") as archive:
        for name, text in sorted(bundle.files.items()):
            data = text.encode()
            member = tarfile.TarInfo(f"{folder}/{name}")
            member.size = len(data)
            member.mtime = int(datetime.now(UTC).timestamp())
            archive.addfile(member, io.BytesIO(data))


async def gather(kube: PodClient, cluster: Object) -> Bundle:
    bundle = Bundle()
    note("reading resources and events")
    bundle.add("cluster", redact_object(cluster))
    await _add_versions(bundle, kube, cluster)
    pods = await _add_resources(bundle, kube, cluster)
    note("reading logs")
    await _add_logs(bundle, kube, cluster["metadata"]["namespace"], pods)
    note("reading insights")
    with bundle.part("insights"):
        insights = (await Monitor(kube, cluster).report()).without_query_text()
        bundle.add("insights", redact_object(msgspec.to_builtins(insights), "Insights"))
    bundle.add("skipped", bundle.skipped)
    return bundle


async def _add_versions(bundle: Bundle, kube: PodClient, cluster: Object) -> None:
    status = cluster.get("status", {})
    versions = {
        "command": __version__,
        "python": platform.python_version(),
        "system": f"{platform.system()} {platform.machine()}",
        "database": status.get("postgresVersion") or (status.get("sqlite") or {}).get("version"),
        "image": (status.get("effective") or {}).get("image"),
    }
    with bundle.part("Kubernetes version"):
        versions["kubernetes"] = (await kube.server_version()).get("gitVersion")
    with bundle.part("operator version"):
        deployments = await kube.list("Deployment", None, {"app.kubernetes.io/name": "matriarch"})
        pod_specs = [deployment["spec"]["template"]["spec"] for deployment in deployments]
        images = {container["image"] for spec in pod_specs for container in spec["containers"]}
        versions["operatorImages"] = sorted(images)
    bundle.add("versions", versions)


async def _add_resources(bundle: Bundle, kube: PodClient, cluster: Object) -> list[Object]:
    """Add the cluster's objects and their events, and return its Pods."""
    name = cluster["metadata"]["name"]
    namespace = cluster["metadata"]["namespace"]
    by_kind: dict[str, list[Object]] = {}

    def if_related(restore: Object) -> Object | None:
        source = (restore["spec"]["source"].get("backup") or {}).get("name")
        from_own_backup = any(backup["metadata"]["name"] == source for backup in by_kind.get("Backup", ()))
        return restore if from_own_backup or restore["spec"]["target"]["cluster"] == name else None

    def if_own(obj: Object) -> Object | None:
        return obj if obj["spec"].get("cluster") == name else None

    for part, kind, labels, keep in (
        ("backups", "Backup", None, if_own),
        ("schedules", "BackupSchedule", None, if_own),
        ("restores", "Restore", None, if_related),
        ("migrations", "Migration", None, if_own),
        ("databases", "Database", None, if_own),
        ("roles", "DatabaseRole", None, if_own),
        ("maintenance", "MaintenanceSchedule", None, if_own),
        ("search-indexes", "SearchIndex", None, if_own),
        ("imports", "Import", None, if_own),
        ("pods", "Pod", cluster_labels(name), None),
        ("jobs", "Job", cluster_labels(name), None),
        ("claims", "PersistentVolumeClaim", cluster_labels(name), None),
        ("leases", "Lease", {CLUSTER_LABEL: name}, None),
    ):
        with bundle.part(part):
            by_kind[kind] = await kube.list(kind, namespace, labels, keep=keep)
            bundle.add_objects(part, by_kind[kind])

    event_subjects = {(kind, obj["metadata"]["name"]) for kind, objects in by_kind.items() for obj in objects}
    event_subjects.add(("DatabaseCluster", name))
    event_subjects.update(("Pod", f"{name}-{number}") for number in _INSTANCE_NUMBERS)

    def if_known(event: Object) -> Object | None:
        subject = event.get("involvedObject") or {}
        return event if (subject.get("kind"), subject.get("name")) in event_subjects else None

    with bundle.part("events"):
        bundle.add_objects("events", await kube.list("Event", namespace, keep=if_known))
    return by_kind.get("Pod", [])


async def _add_logs(bundle: Bundle, kube: PodClient, namespace: str, pods: list[Object]) -> None:
    slots = asyncio.Semaphore(PARALLEL_READS)

    async def add(pod: Object, container: Container, *, previous: bool) -> None:
        suffix = ".previous" if previous else ""
        name = f"logs/{container.pod}.{container.name}{suffix}.jsonl"
        query = {"tailLines": str(MAX_LINES), "previous": str(previous).lower()}
        with bundle.part(name):
            async with slots, asyncio.timeout(_LOG_TIMEOUT):
                lines = [
                    json.dumps(redact_entry(entry, is_safe_log=has_safe_log(pod))) + "\n"
                    async for entry in read_entries(kube, namespace, container, None, query)
                ]
            bundle.files[name] = "".join(lines)

    def priority(pod: Object) -> tuple[bool, str]:
        return CLUSTER_LABEL in pod["metadata"]["labels"], pod["metadata"].get("creationTimestamp") or ""

    by_priority = sorted(pods, key=priority, reverse=True)
    containers = [(pod, container) for pod in by_priority for container in containers_of(pod)]
    if len(containers) > MAX_LOGS:
        bundle.skipped["older logs"] = f"only {MAX_LOGS} of {len(containers)} containers are included"
    reads = []
    for pod, container in containers[:MAX_LOGS]:
        reads.append(add(pod, container, previous=False))
        if container.has_previous:
            reads.append(add(pod, container, previous=True))
    await asyncio.gather(*reads)
