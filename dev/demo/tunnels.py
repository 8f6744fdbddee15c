"""Local ports that lead into the cluster through its API server."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from urllib.parse import urlsplit

from dev.clients.kubectl import Kubectl, kubectl_command, wait
from dev.clients.product import Cluster
from dev.host import DevError

HOST = "127.0.0.1"


@contextlib.contextmanager
def to_service(kubectl: Kubectl, namespace: str, service: str, port: int) -> Iterator[int]:
    """Run `kubectl port-forward` to a Service's port, and yield the local port."""
    arguments = ["port-forward", "-n", namespace, "--address", HOST, f"service/{service}", f":{port}"]
    with _listening([*kubectl_command(), *arguments], kubectl.kubeconfig) as local_port:
        yield local_port


@contextlib.contextmanager
def to_primary(cluster: Cluster) -> Iterator[str]:
    """Run `matriarch connect`, and yield the application's URI with the local port in it."""
    uri = urlsplit(cluster.credentials()["uri"])
    arguments = ["connect", cluster.name, "-n", cluster.namespace, "--port", "0"]
    with _listening([sys.executable, "-m", "matriarch.cli.main", *arguments], cluster.kubectl.kubeconfig) as port:
        yield uri._replace(netloc=f"{uri.netloc.rpartition('@')[0]}@{HOST}:{port}").geturl()


@contextlib.contextmanager
def _listening(command: Sequence[str], kubeconfig: Path) -> Iterator[int]:
    """Run a command for the duration of the block, and yield the local port that it prints."""
    environment = {**os.environ, "KUBECONFIG": str(kubeconfig)}
    with (
        tempfile.NamedTemporaryFile(prefix="matriarch-tunnel-") as log,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment) as process,
    ):
        output = Path(log.name).read_text

        def printed_port() -> re.Match[str] | None:
            if process.poll() is not None:
                raise DevError(f"`{' '.join(command)}` failed: {output().strip()[-2000:]}")
            # An error message can contain the address of an API server on the loopback interface.
            return re.search(r"^(?:Forwarding from |postgresql://\S*@)[\w.]+:(\d+)\D", output(), re.M)

        try:
            yield int(wait("a local port", printed_port, timeout=60, poll=0.1, show=output)[1])
        finally:
            process.kill()
