"""Run Debian's container registry on a folder, without TLS or authentication, to try a release.

    python -m dev.registry start FOLDER                  serve it as localhost:5000
    python -m dev.registry start FOLDER --cluster dev    also let the nodes of that kubebox pull from localhost:5000
    python -m dev.registry stop FOLDER

Nodes cannot reach the host's loopback interface. They use a second server on the cluster's bridge, which reads the
same folder and stops with the cluster. A release therefore works on any cluster, whatever its addresses.
"""

from __future__ import annotations

import argparse
import json
import socket
import sys
import tempfile
from pathlib import Path

from dev.host import CACHE, DevError, lock, run
from dev.kubebox import names
from dev.kubebox.node import PAUSE
from dev.kubebox.processes import Processes
from dev.toolchain import debian

NAME = "docker-registry"


def start(folder: Path, port: int) -> str:
    """Start the registry unless it is running, and return its host and port."""
    _serve(Processes(folder), folder, "127.0.0.1", port)
    return f"localhost:{port}"


def stop(folder: Path) -> None:
    Processes(folder).stop(NAME)


def connect(cluster: names.Cluster, folder: Path, port: int) -> None:
    """Let the nodes pull `localhost:PORT/…` from the folder, in place of any registry that was connected before."""
    stop(cluster.folder)
    _serve(Processes(cluster.folder), folder, cluster.machine, port)
    url = f"http://{cluster.machine}:{port}"
    for node in cluster.nodes:
        hosts = node.folder / "registries" / f"localhost:{port}" / "hosts.toml"
        hosts.parent.mkdir(parents=True, exist_ok=True)
        hosts.write_text(f'server = "{url}"\n[host."{url}"]\n')


def remove_preloaded_images(cluster: names.Cluster) -> None:
    """Remove the images that new nodes start with, so that they must download every layer."""
    for node in cluster.nodes:
        ctr = ("ctr", "--address", node.containerd, "--namespace", "k8s.io", "images")
        digests = {row[0]: row[2] for row in map(str.split, run(*ctr, "list").splitlines()[1:])}
        if preloaded := [name for name, digest in digests.items() if digest != digests[PAUSE]]:
            run(*ctr, "remove", "--sync", *preloaded)


def _serve(processes: Processes, folder: Path, address: str, port: int) -> None:
    def accepts() -> bool:
        with socket.socket() as client:
            client.settimeout(1)
            return client.connect_ex((address, port)) == 0

    if processes.pid(NAME) is None and accepts():
        raise DevError(f"another program listens on {address}:{port}; choose another --port")
    settings = {
        "version": "0.1",
        "log": {"level": "warn"},
        "storage": {"filesystem": {"rootdirectory": str(folder.absolute())}},
        "http": {"addr": f"{address}:{port}"},
    }
    processes.folder.mkdir(parents=True, exist_ok=True)
    path = processes.folder / "registry.json"
    path.write_text(json.dumps(settings))
    processes.start(NAME, [_program(), "serve", path])
    processes.wait(NAME, accepts, 30, "the registry's port")


def _program() -> Path:
    """Unpack the program. Installing its package would start a registry on all interfaces."""
    path = CACHE / "bin" / NAME
    with lock(CACHE / f"program-{NAME}.lock"):
        if not path.exists():
            path.parent.mkdir(exist_ok=True)
            with tempfile.TemporaryDirectory(dir=path.parent) as folder:
                debian.fetch(NAME, f"usr/bin/{NAME}", Path(folder))
                Path(folder, NAME).rename(path)
    return path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("verb", choices=("start", "stop"))
    parser.add_argument("folder", type=Path)
    parser.add_argument("--port", type=int, default=5000)
    parser.add_argument("--cluster", help="the name of a running kubebox")
    parser.add_argument("--empty-nodes", action="store_true", help="remove the images that its nodes already have")
    args = parser.parse_args()
    try:
        if args.verb == "stop":
            stop(args.folder)
            return
        if args.cluster:
            cluster = names.find(args.cluster)
            connect(cluster, args.folder, args.port)
            if args.empty_nodes:
                remove_preloaded_images(cluster)
        print(start(args.folder, args.port))
    except DevError as error:
        sys.exit(f"registry: {error}")
