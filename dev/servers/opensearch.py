"""A single OpenSearch node for tests, from conda-forge. It has no TLS and checks no credentials.

    python -m dev.opensearch [--port 9200]     run one on the loopback address until it is interrupted

The first use downloads OpenSearch and a JDK, which take 750 MB in the cache.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import shutil
import signal
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar

from dev.host import DevError, run
from dev.machine.ports import free_port
from dev.servers.storeserver import StoreServer
from dev.toolchain import conda_environment

PACKAGES = ("opensearch=3.5.0", "openjdk=25")
_UNPRIVILEGED_ID = 65534
# The first compiler tier alone starts faster, and leaves more CPU for the other processes of a test.
_JVM = "-Xms512m\n-Xmx512m\n-XX:+UseSerialGC\n-XX:TieredStopAtLevel=1\n-javaagent:agent/opensearch-agent.jar\n"


def install() -> Path:
    """Return the conda environment, after creating it if it is missing."""
    prefix = conda_environment.ensure("opensearch", *PACKAGES)
    (prefix / "libexec/opensearch/plugins").mkdir(exist_ok=True)
    return prefix


@dataclass(frozen=True, slots=True)
class OpenSearch(StoreServer):
    """`stop` kills the node, and `start` brings it back with the same data and address."""

    program: ClassVar[str] = "opensearch"
    folder: str
    address: str
    port: int
    tls: bool = False

    def start(self, timeout: float = 180.0) -> None:
        """Start the node unless it runs, and wait until its indexes are available."""
        environment = install()
        folder = Path(self.folder)
        home = environment / "libexec/opensearch"
        config = folder / "config"
        shutil.copytree(home / "config", config, dirs_exist_ok=True)
        (config / "jvm.options").write_text(f"{_JVM}-Djava.io.tmpdir={folder}\n")
        settings = {
            "discovery.type": "single-node",
            "network.host": "127.0.0.1",
            "transport.port": free_port("127.0.0.1"),
            "http.host": self.address,
            "http.port": self.port,
            "path.data": str(folder / "data"),
            "path.logs": str(folder / "logs"),
            "cluster.routing.allocation.disk.threshold_enabled": False,
        }
        (config / "opensearch.yml").write_text(json.dumps(settings))
        variables = {"OPENSEARCH_JAVA_HOME": str(environment / "lib/jvm"), "OPENSEARCH_PATH_CONF": str(config)}
        variables["OPENSEARCH_TMPDIR"] = str(folder)
        command: list[object] = [home / "bin/opensearch"]
        if os.geteuid() == 0:  # OpenSearch must run as an unprivileged user
            run("chown", "-R", _UNPRIVILEGED_ID, folder)
            command[:0] = ["setpriv", f"--reuid={_UNPRIVILEGED_ID}", f"--regid={_UNPRIVILEGED_ID}", "--clear-groups"]
        self._processes.start(self.program, command, env=variables)
        self._processes.wait(self.program, self._is_available, timeout, f"OpenSearch at {self.endpoint}")

    def request(self, method: str, path: str, body: object = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(
            self.endpoint + path, data, {"Content-Type": "application/json"}, method=method
        )
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return json.load(response)

    def documents(self, index: str) -> dict[str, Any]:
        """Return all documents by ID. A missing index has none."""
        self.request("POST", f"/{index}/_refresh?ignore_unavailable=true")
        page = self.request("POST", f"/{index}/_search?scroll=1m&ignore_unavailable=true", {"size": 5000})
        documents: dict[str, Any] = {}
        while hits := page["hits"]["hits"]:
            documents |= {hit["_id"]: hit["_source"] for hit in hits}
            page = self.request("POST", "/_search/scroll", {"scroll": "1m", "scroll_id": page["_scroll_id"]})
        if "_scroll_id" in page:
            self.request("DELETE", "/_search/scroll", {"scroll_id": page["_scroll_id"]})
        return documents

    def _is_available(self) -> bool:
        try:
            return bool(self.request("GET", "/_cluster/health")["status"] != "red")
        except OSError:
            return False


@contextlib.contextmanager
def temporary(*, address: str = "127.0.0.1", port: int = 0) -> Iterator[OpenSearch]:
    """Run a node for the duration of the block, and delete its data afterwards."""
    with tempfile.TemporaryDirectory(prefix="opensearch") as folder:
        server = OpenSearch(folder, address, port or free_port(address))
        try:
            server.start()
            yield server
        finally:
            server.stop()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--port", type=int, default=9200)
    try:
        with contextlib.suppress(KeyboardInterrupt), temporary(port=parser.parse_args().port) as server:
            print(server.endpoint, flush=True)
            signal.pause()
    except DevError as error:
        sys.exit(f"opensearch: {error}")
