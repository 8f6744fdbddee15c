"""A simulated laptop: an ordinary user in a network namespace that reaches only kubebox's API server.

As on macOS, the user has no /proc, no GNU tools, and no route to Pods or Services.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import stat
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from dev.host import CACHE, PROJECT, run, succeeds
from dev.kubebox.names import Cluster

USER = 65534
PORTABLE_TOOLS = (
    "sh",
    "make",
    "base64",
    "cat",
    "cksum",
    "cp",
    "curl",
    "dirname",
    "id",
    "jq",
    "mkdir",
    "openssl",
    "sleep",
    "uname",
)
SOURCES = (".ci", "bench", "crds", "dev", "docs/start", "helm", "images", "manifests", "operator", "requirements")

# Each stand-in appends its arguments to ~/calls, and keeps just enough state to answer as the real program does.
DOCKER = """\
case "$1" in
version) echo linux/amd64 ;;
image | exec) exit 1 ;;
save) echo "$4" >"$3" ;;
esac
"""
KIND = """\
case "$1" in
get) cat "$HOME/kind-clusters" 2>/dev/null || true ;;
create) echo "$4" >"$HOME/kind-clusters"; cat "$HOME/kubeconfig" >"$6" ;;
export) cat "$HOME/kubeconfig" >"$6" ;;
load) cat "$3" >>"$HOME/kind-images" ;;
delete) : >"$HOME/kind-clusters" ;;
esac
"""


@dataclass(frozen=True, slots=True)
class Laptop:
    home: Path
    netns: str

    def add_program(self, name: str, script: str) -> None:
        path = self.home / "bin" / name
        path.write_text(f'#!/bin/sh\necho {name} "$@" >>"$HOME/calls"\n{script}')
        path.chmod(0o755)

    def run(self, *command: str, timeout: float = 120) -> subprocess.CompletedProcess[str]:
        """Run a command as the user in the user's clone. Its stdout includes stderr."""
        environment = [f"HOME={self.home}", f"PATH={self.home / 'bin'}", f"KUBECONFIG={self.home / 'kubeconfig'}"]
        environment.append(f"TMPDIR={self.home}")
        user = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", "env", "-i", *environment]
        script = "\n".join([*self._mounts(), f"exec {shlex.join([*user, *command])}"])
        namespaces = ["nsenter", f"--net=/run/netns/{self.netns}", "unshare", "--mount", "--propagation=private"]
        return subprocess.run(
            [*namespaces, "sh", "-ec", script],
            cwd=self.home / "matriarch",
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout,
            check=False,
        )

    def _mounts(self) -> list[str]:
        """Hide /proc, and let the user run this Python and the cached programs even if they are in root's home."""
        save = []
        cover = []
        restore = []
        for number, path in enumerate({Path(p).resolve() for p in (sys.prefix, sys.base_prefix, CACHE / "bin")}):
            closed = [p for p in reversed([path, *path.parents]) if not p.stat().st_mode & stat.S_IXOTH]
            if closed:
                folder = shlex.quote(str(path))
                saved = shlex.quote(str(self.home / "mounts" / str(number)))
                save.append(f"mkdir -p {saved}; mount --bind {folder} {saved}")
                cover.append(f"mount -t tmpfs -o mode=755 none {shlex.quote(str(closed[0]))}")
                restore.append(f"mkdir -p {folder}; mount --bind {saved} {folder}")
        return ["umask 022", *save, *set(cover), *restore, "mount -t tmpfs -o mode=555 none /proc"]


@contextlib.contextmanager
def laptop_for(cluster: Cluster) -> Iterator[Laptop]:
    """Yield a laptop with a clone of the project, a kubeconfig, kubectl and Helm."""
    with tempfile.TemporaryDirectory(prefix="matriarch-laptop-", dir="/tmp") as folder, _network(cluster) as netns:
        home = Path(folder)
        for name in SOURCES:
            shutil.copytree(PROJECT / name, home / "matriarch" / name, ignore=shutil.ignore_patterns("__pycache__"))
        for name in ("Makefile", "kind-config.yaml"):
            shutil.copy(PROJECT / name, home / "matriarch")
        (home / "kubeconfig").write_text(cluster.kubeconfig.read_text())
        (home / "kubeconfig").chmod(0o600)
        (home / "bin").mkdir()
        for path in (home, *home.rglob("*")):
            os.chown(path, USER, USER)
        (home / "matriarch" / ".venv").symlink_to(Path(sys.prefix).resolve())
        for name in PORTABLE_TOOLS:
            (home / "bin" / name).symlink_to(str(shutil.which(name)))
        for name in ("kubectl", "helm"):
            (home / "bin" / name).symlink_to(CACHE / "bin" / name)
        yield Laptop(home, netns)


@contextlib.contextmanager
def _network(cluster: Cluster) -> Iterator[str]:
    netns = f"matriarch-{cluster.name}-laptop"
    link = f"{cluster.bridge}lt"
    firewall = f"""
        table inet laptop {{
          chain output {{
            type filter hook output priority 0; policy drop;
            oifname "lo" accept
            ip daddr {cluster.machine} tcp dport 6443 accept
          }}
        }}
    """

    def remove() -> None:
        succeeds("ip", "link", "delete", link)
        succeeds("ip", "netns", "delete", netns)

    remove()  # what a killed run left
    try:
        run("ip", "netns", "add", netns)
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", netns)
        run("ip", "link", "set", link, "master", cluster.bridge, "up")
        run("ip", "-n", netns, "address", "add", f"{cluster.host(200)}/24", "dev", "eth0")
        for interface in ("lo", "eth0"):
            run("ip", "-n", netns, "link", "set", interface, "up")
        run("nsenter", f"--net=/run/netns/{netns}", "nft", "-f", "-", stdin=firewall)
        yield netns
    finally:
        remove()
