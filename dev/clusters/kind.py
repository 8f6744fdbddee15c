"""Create and delete a kind cluster. Nothing here needs root."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

from dev.clients.kubectl import Kubectl, wait
from dev.containers.images import Image, need_buildx
from dev.host import PROJECT, STATE, DevError, lock, need_tools, run, say, succeeds

INOTIFY = Path("/proc/sys/fs/inotify")
INOTIFY_LIMITS = {"max_user_instances": 512, "max_user_watches": 524288}
"""What kind recommends for a cluster of several nodes. Ubuntu's defaults are lower."""


def available() -> bool:
    """Return whether kind is installed and Docker's engine responds."""
    return shutil.which("kind") is not None and succeeds("docker", "version", timeout=10)


def check() -> None:
    """Raise DevError if kind cannot run."""
    need_tools("kind")
    if not os.environ.get("KIND_EXPERIMENTAL_PROVIDER") and not available():
        raise DevError("kind needs Docker, but `docker version` fails; start Docker, and check that you may use it")
    if _provider() == "docker" and os.environ.get("MATRIARCH_ENGINE") != "buildah":
        need_buildx()


def cluster_name(name: str) -> str:
    return f"matriarch-{name}"


def kubeconfig(name: str) -> Path:
    return STATE / f"kind-{name}.kubeconfig"


def inotify_warning(folder: Path = INOTIFY) -> str:
    """Return how to raise the inotify limits that are too low, or "" if none is. macOS has no such limits."""
    low = [
        f"fs.inotify.{name}={minimum}"
        for name, minimum in INOTIFY_LIMITS.items()
        if (folder / name).exists() and int((folder / name).read_text()) < minimum
    ]
    if not low:
        return ""
    return (
        "This machine's inotify limits are low for four nodes. If nodes or Pods fail with `too many open files`, run"
        f" `sudo sysctl {' '.join(low)}`."
    )


def up(name: str) -> Path:
    """Create or start the cluster, and return its kubeconfig."""
    check()
    target = ("--name", cluster_name(name), "--kubeconfig", kubeconfig(name))
    with lock(STATE / f"kind-{name}.lock"):
        if _exists(name):
            # A restart of Docker or of the machine can leave the nodes stopped.
            run(_provider(), "start", *_nodes(name))
            kubectl = Kubectl(kubeconfig(name))
            wait(
                f"the API server of {cluster_name(name)}",
                lambda: (
                    succeeds("kind", "export", "kubeconfig", *target, timeout=60)
                    and kubectl.run("get", "--raw", "/readyz")
                ),
                timeout=180,
                poll=1,
                show=lambda: f"To start over, delete the cluster and its data with `make cluster-down NAME={name}`.",
            )
            return kubeconfig(name)
        # Only a warning: raising the limits needs root, and those of Docker Desktop's virtual machine are not visible.
        if warning := inotify_warning():
            print(f"\nwarning: {warning}", file=sys.stderr, flush=True)
        say(f"creating the kind cluster {cluster_name(name)}")
        config = PROJECT / "kind-config.yaml"
        try:
            run("kind", "create", "cluster", *target, "--config", config, "--wait", "180s", timeout=900)
        except DevError as e:
            raise DevError(f"{e}\n{warning}".strip()) from e
    return kubeconfig(name)


def load(name: str, image: Image) -> None:
    """Import an image into the workers that lack it. The control plane runs none of these Pods."""
    nodes = _nodes(name)
    workers = [node for node in nodes if node.startswith(f"{cluster_name(name)}-worker")] or nodes
    inspect = ("crictl", "inspecti", image.name)
    if lacking := ",".join(node for node in workers if not succeeds(_provider(), "exec", node, *inspect, timeout=60)):
        run(
            "kind",
            "load",
            "image-archive",
            image.archive,
            "--name",
            cluster_name(name),
            "--nodes",
            lacking,
            timeout=900,
        )


def down(name: str) -> None:
    """Delete the cluster if it exists. An interrupted creation leaves nodes but no kubeconfig."""
    if kubeconfig(name).exists() or (available() and _exists(name)):
        STATE.mkdir(parents=True, exist_ok=True)
        run("kind", "delete", "cluster", "--name", cluster_name(name), "--kubeconfig", kubeconfig(name))
        kubeconfig(name).unlink(missing_ok=True)


def _provider() -> str:
    return os.environ.get("KIND_EXPERIMENTAL_PROVIDER") or "docker"


def _nodes(name: str) -> list[str]:
    return run("kind", "get", "nodes", "--name", cluster_name(name)).split()


def _exists(name: str) -> bool:
    return cluster_name(name) in run("kind", "get", "clusters").split()
