"""One build with Debian's Docker engine: a strict umask, an HTTPS mirror, and the containerd image store.

The engine has its own socket, containerd and mounts. It creates no bridge and no firewall rule.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import pytest

from dev.containers import base, images, start_check
from dev.host import DevError, run, succeeds
from dev.kubebox import nodeimages
from dev.kubebox.processes import Processes
from dev.machine import hostconfig
from dev.machine.privileges import need_privileges
from dev.toolchain import debian
from matriarch import __version__
from tests.images.https import serving

pytestmark = pytest.mark.timeout(1200)


@pytest.fixture
def engine(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Start the engine, make the image builds use it, and yield its containerd's socket."""
    need_privileges("running a Docker engine")
    if Path("/sys/class/net/docker0").exists():
        pytest.skip("an engine without a bridge would delete that of this machine's Docker")
    folder = Path(tempfile.mkdtemp(prefix="docker-"))  # short enough for sockets
    for file in debian.download(["docker.io", "docker-cli", "docker-buildx"], folder / "apt", suite=base.SUITE):
        run("dpkg-deb", "--extract", file, folder)
    containerd = folder / "containerd.sock"
    host = f"unix://{folder}/docker.sock"
    daemon = {
        "hosts": [host],
        "containerd": str(containerd),
        "features": {"containerd-snapshotter": True},
        "bridge": "none",
        **{name: str(folder / name) for name in ("data-root", "exec-root", "pidfile")},
        **dict.fromkeys(("iptables", "ip6tables", "ip-forward", "ip-masq"), False),
    }
    (folder / "daemon.json").write_text(json.dumps(daemon))
    (folder / "config.json").write_text("{}")
    (folder / "cli-plugins").symlink_to(folder / "usr/libexec/docker/cli-plugins")
    (folder / "containerd.toml").write_text(
        f'version = 2\nroot = "{folder}/root"\nstate = "{folder}/state"\ngrpc.address = "{containerd}"\n'
        'disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]\n'
    )
    monkeypatch.setenv("PATH", f"{folder}/usr/bin:{folder}/usr/sbin", prepend=":")
    monkeypatch.setenv("DOCKER_HOST", host)
    monkeypatch.setenv("DOCKER_CONFIG", str(folder))
    monkeypatch.setattr(images, "engine", lambda: "docker")
    monkeypatch.setattr(images, "base_image", base.ensure)
    for name in ("CACHE", "ARCHIVES", "LAST_REFRESH"):
        monkeypatch.setattr(images, name, folder / name)
    processes = Processes(folder)
    try:
        processes.start("containerd", ["unshare", "--mount", "containerd", "--config", folder / "containerd.toml"])
        processes.wait("containerd", lambda: nodeimages.is_responding(containerd), 120, "containerd's answer")
        same_mounts = ("nsenter", "--mount", "--target", processes.pid("containerd"))
        processes.start("dockerd", [*same_mounts, "dockerd", "--config-file", folder / "daemon.json"])
        processes.wait("dockerd", lambda: succeeds("docker", "version", timeout=30), 120, "Docker's answer")
        yield containerd
    finally:
        for name in ("dockerd", "containerd"):
            processes.stop(name, number=signal.SIGTERM)
        shutil.rmtree(folder)


@pytest.fixture
def unreachable_source(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Give the builds an HTTPS mirror, and a security archive that refuses connections. Yield that archive's URL."""
    upstream = hostconfig.debian_archives().main

    class Mirror(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            try:
                response = urllib.request.urlopen(f"{upstream}{self.path}", timeout=120)
            except urllib.error.HTTPError as error:
                response = error
            with response:
                body = response.read()
            self.send_response(response.status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with serving(Mirror, tmp_path) as url, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        security = f"http://127.0.0.1:{closed.getsockname()[1]}"
        monkeypatch.setattr(hostconfig, "debian_archives", lambda: hostconfig.Archives(url, security))
        yield security


@pytest.fixture
def private_checkout(tmp_path: Path) -> Iterator[images.Recipe]:
    recipe = images.RECIPES["operator"].copied_to(tmp_path / "clone")
    run("chmod", "-R", "go=", recipe.root)
    previous = os.umask(0o077)
    yield recipe
    os.umask(previous)


def test_the_operator_builds_starts_and_loads_into_a_node(
    engine: Path, unreachable_source: str, private_checkout: images.Recipe, monkeypatch: pytest.MonkeyPatch
) -> None:
    messages: list[str] = []
    monkeypatch.setattr(images, "say", messages.append)
    image = images.build(private_checkout)
    assert any(unreachable_source in message for message in messages)
    assert __version__ in start_check.check("operator", image.name)
    assert start_check.outdated(image.name) == []

    (packed,) = nodeimages.unpack(image.archive)
    assert packed.is_compressed
    assert [nodeimages.load_into(engine, [packed]) for _ in range(2)] == [1, 0]

    monkeypatch.setenv("MATRIARCH_REFRESH", "1")  # This asks for the security updates, so it needs their source.
    with pytest.raises(DevError, match=unreachable_source):
        images.build(private_checkout)
