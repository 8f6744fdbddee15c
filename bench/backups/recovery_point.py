"""Measure what a fresh recovery point costs an application that writes once a second, beside the last release.

    python -m bench.backups.recovery_point [--minutes 40] [--only cluster|serve] [--name NAME]

Each release gets a cluster of two instances on the local Kubernetes with an archive in S3, and a server whose
`serve --continuous` archives to a directory. All run at the same time, with their default intervals.

- The age of the recovery point is taken for every second from the store alone: from the time at which each object
  arrived, and the time up to which it has every commit.
- The WAL that the primary generates is also what each replica receives, including the padding of closed segments.
- The bytes that `serve` reads are counted by a proxy in front of its server.
- The CPU time of the replay is that of a restore at the end, less that of one at the start.

Progress goes to stderr, and the last line of stdout is one JSON object.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import resource
import socket
import socketserver
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

from bench.common.commandline import positive
from bench.common.contenders import kubernetes, machine, revision
from bench.history import archiving
from dev.clients.kubectl import Kubectl
from dev.clients.product import Cluster
from dev.clusters.cluster import KubeCluster
from dev.clusters.ownership import own_namespace
from dev.containers import images
from dev.host import PROJECT, say
from matriarch.backup.postgresql.wal_archive.listing import name_in_key, open_reader
from matriarch.backup.postgresql.wal_archive.names import SliceName
from matriarch.backup.postgresql.wal_archive.segment import last_commit
from matriarch.backup.postgresql.wal_archive.wal_repository import system_of
from matriarch.postgres.lsn import parse_lsn
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import LocalStore, S3Store, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.credentials import in_memory
from matriarch.repository.stores.factory import open_store
from tests.compat.release import LATEST, Checkout
from tests.support.postgres import Postgres, programs_of
from tests.support.project import Project

NAMESPACE = "bench-recovery-point"
MEBIBYTE = 1 << 20
WARM_UP_SECONDS = 90  # so that the first base backup and the first switch are not measured
CREATE = "CREATE TABLE note (body text)"
WRITE = "INSERT INTO note VALUES (md5(random()::text))"
POSITION = "SELECT pg_current_wal_insert_lsn()::text"


@dataclass
class Subject:
    sql: Callable[[str], Any]  # returns the first value
    store: Store
    key: Kek
    bytes_read: Callable[[], int] | None = None
    restore_cpu: Callable[[], float] | None = None
    results: dict[str, float] = field(default_factory=dict)


class CountingProxy(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, upstream_port: int) -> None:
        super().__init__(("127.0.0.1", 0), _Forwarder)
        self.upstream_port = upstream_port
        self.sizes: list[int] = []  # of the server's responses
        threading.Thread(target=self.serve_forever, daemon=True).start()


class _Forwarder(socketserver.BaseRequestHandler):
    server: CountingProxy

    def handle(self) -> None:
        with socket.create_connection(("127.0.0.1", self.server.upstream_port)) as upstream:
            threading.Thread(target=_forward, args=(self.request, upstream, []), daemon=True).start()
            _forward(upstream, self.request, self.server.sizes)


def _forward(source: socket.socket, target: socket.socket, sizes: list[int]) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(MEBIBYTE):
            sizes.append(len(data))
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def one_server(sources: Path, folder: Path) -> Iterator[Subject]:
    server = Postgres(programs_of(17), folder / "server")
    server.start()
    server.sql("CREATE DATABASE shop", database="postgres")
    server.sql(CREATE)
    proxy = CountingProxy(server.port)
    key = Kek.generate()
    (folder / "store").mkdir()
    variables = {
        "PATH": f"{server.programs}:/usr/bin:/bin",
        "DATABASE_URL": server.url().replace(str(server.port), str(proxy.server_address[1])),
        "BACKUP_STORE": str(folder / "store"),
        "BACKUP_ENCRYPTION_KEY": key.secret.hex(),
    }
    project = Project(folder / "project", variables, Checkout(sources), show=lambda _: None)

    def restore_cpu() -> float:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        project.run("drill")
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime

    try:
        with project.serve("--continuous", has_token=False) as serve:
            serve.await_event("BaseBackupComplete")
            store = open_store(StoreSpec(local=LocalStore(path=str(folder / "store"))))
            yield Subject(
                lambda sql: next(iter(server.sql(sql)), None), store, key, lambda: sum(proxy.sizes), restore_cpu
            )
    finally:
        server.stop()


@contextlib.contextmanager
def one_cluster(sources: Path, kube: KubeCluster, name: str) -> Iterator[Subject]:
    assert kube.nodes is not None
    cluster = Cluster(Kubectl(kube.kubeconfig), NAMESPACE, name)
    image = kube.load(images.build(images.Recipe("postgres", sources)))
    archive = archiving.Archive(cluster, kube.nodes)
    archive.provide()
    try:
        cluster.apply(instances=2, image=image, backup=archiving.settings(kube.nodes))
        cluster.wait_ready(timeout=600)
        cluster.database().execute(CREATE)
        archive.begin()
        status = archive.base["status"]
        server = kube.nodes.s3()
        credentials = in_memory({"access-key": server.access_key, "secret-key": server.secret_key})
        bucket = S3Store(
            bucket=archiving.BUCKET, prefix=status["folder"], endpoint=server.endpoint, credentials=credentials
        )
        key = Kek.parse(cluster.kubectl.secret(status["keySecret"]["name"], NAMESPACE)["key"].encode(), origin=name)
        yield Subject(cluster.database().value, open_store(StoreSpec(s3=bucket)), key)
    finally:
        cluster.kubectl.delete("databasecluster", name, NAMESPACE)


def write_until(subject: Subject, end: float) -> None:
    while (started := time.time()) < end:
        subject.sql(WRITE)
        time.sleep(max(0.0, started + 1 - time.time()))


def read_uploads(subject: Subject) -> list[tuple[float, float, str]]:
    """Return when each segment and slice arrived, the time up to which it has every commit, and its kind."""
    reader = open_reader(subject.store, (subject.key,), system_of(subject.store))
    uploads: list[tuple[float, float, str]] = []
    for entry in (*subject.store.list("wal"), *subject.store.list("open")):
        until: datetime | None = None
        if isinstance(name := name_in_key(entry.key), SliceName):
            until = name.part.until
        elif name is not None and name.kind == "segment":
            until = last_commit(reader.get(name) or b"")
        if name is not None and until is not None:
            uploads.append((entry.modified.timestamp(), until.timestamp(), name.kind))
    return uploads


def measure(subjects: dict[str, Subject], minutes: int) -> None:
    def write_all(seconds: float) -> None:
        end = time.time() + seconds
        with ThreadPoolExecutor(len(subjects)) as pool:
            list(pool.map(lambda subject: write_until(subject, end), subjects.values()))

    def counters(subject: Subject) -> tuple[int, int]:
        return parse_lsn(subject.sql(POSITION)), subject.bytes_read() if subject.bytes_read else 0

    cpu_before = {name: subject.restore_cpu() for name, subject in subjects.items() if subject.restore_cpu}
    write_all(WARM_UP_SECONDS)
    before = {name: counters(subject) for name, subject in subjects.items()}
    began = time.time()
    for minute in range(minutes):
        say(f"minute {minute + 1} of {minutes}, load {os.getloadavg()[0]:.1f}")
        write_all(began + 60 * (minute + 1) - time.time())
    after = {name: counters(subject) for name, subject in subjects.items()}

    for name, subject in subjects.items():
        uploads = read_uploads(subject)
        seconds = range(int(began), int(began) + 60 * minutes)
        ages = [now - max(until for stored, until, _ in uploads if stored <= now) for now in seconds]
        kinds = [kind for stored, _, kind in uploads if began <= stored < seconds.stop]
        subject.results |= {
            "age_p99_s": round(statistics.quantiles(ages, n=100)[-1], 1),
            "wal_mib": round((after[name][0] - before[name][0]) / MEBIBYTE, 1),
            "segments": kinds.count("segment"),
            "slices": kinds.count("slice"),
        }
        if subject.restore_cpu is not None:
            subject.results["read_mb_per_hour"] = round((after[name][1] - before[name][1]) / 1e6 * 60 / minutes, 1)
            subject.results["replay_cpu_s"] = round(subject.restore_cpu() - cpu_before[name], 2)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=positive, default=40)
    parser.add_argument("--only", choices=("cluster", "serve"))
    parser.add_argument("--name", default=os.environ.get("NAME"), help="a local Kubernetes with the operator")
    args = parser.parse_args()
    subjects: dict[str, Subject] = {}
    with contextlib.ExitStack() as stack:

        def new_folder() -> Path:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="point", dir="/tmp")))
            folder.chmod(0o755)
            return folder

        releases = {"released": LATEST.check_out(new_folder()), "current": PROJECT}
        if args.only != "serve":
            kube = kubernetes(args.name)
            own_namespace(Kubectl(kube.kubeconfig), NAMESPACE)
            for name, sources in releases.items():
                subjects[f"cluster, {name}"] = stack.enter_context(one_cluster(sources, kube, name))
        if args.only != "cluster":
            for name, sources in releases.items():
                subjects[f"serve, {name}"] = stack.enter_context(one_server(sources, new_folder()))
        measure(subjects, args.minutes)
    results = {name: subject.results for name, subject in subjects.items()}
    print(json.dumps({"machine": machine(), "revision": revision(), "minutes": args.minutes, **results}))


if __name__ == "__main__":
    main()
