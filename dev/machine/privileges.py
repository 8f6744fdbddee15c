"""Find out whether this process may run containers and Kubernetes nodes itself.

    python -m dev.privileges      exits with 1, and prints the reason, if it may not

The user ID does not answer that: root in an ordinary container can create no namespace, and root in a user namespace
has no loop devices. Each probe therefore tries one operation and undoes it. None tries to gain a privilege, whether
through sudo or a user namespace.
"""

from __future__ import annotations

import functools
import os
import platform
import sys
import tempfile
from pathlib import Path

from dev.host import STATE, DevError, MissingPrerequisiteError, run
from dev.kubebox import cgroups

PREREQUISITE = "privileged root on Linux"


def _create_namespaces() -> None:
    run("unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "true", timeout=60)


def _create_cgroup() -> None:
    Path(tempfile.mkdtemp(prefix="matriarch.probe.", dir=cgroups.folder("/", "memory"))).rmdir()


def _open_loop_control() -> None:
    os.close(os.open("/dev/loop-control", os.O_RDWR))


def _configure_network() -> None:
    run("unshare", "--net", "sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward", timeout=60)


def _mount_overlay() -> None:
    """This fails even in a privileged container, if the nodes' folder is itself on an overlay file system."""
    STATE.mkdir(parents=True, exist_ok=True)
    script = "mkdir lower upper work root && mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work probe root"
    with tempfile.TemporaryDirectory(prefix=".probe-", dir=STATE) as folder:
        run("unshare", "--mount", "sh", "-c", script, cwd=Path(folder), timeout=60)


_PROBES = {
    "create namespaces": _create_namespaces,
    "create cgroups": _create_cgroup,
    "use loop devices": _open_loop_control,
    "configure networks": _configure_network,
    f"mount overlay file systems in {STATE} (MATRIARCH_STATE)": _mount_overlay,
}


@functools.cache
def obstacle() -> str:
    """Return what keeps this process from running nodes, or "" if nothing does."""
    if platform.system() != "Linux":
        return f"this is {platform.system()}"
    for action, probe in _PROBES.items():
        try:
            probe()
        except (DevError, OSError):
            return f"this process cannot {action}"
    return cgroups.obstacle()


def is_privileged() -> bool:
    return not obstacle()


def need_privileges(purpose: str) -> None:
    """Raise MissingPrerequisiteError unless this process may run containers and nodes."""
    if reason := obstacle():
        raise MissingPrerequisiteError(f"{purpose} needs {PREREQUISITE}, but {reason}", PREREQUISITE)


@functools.cache
def can_build_images() -> bool:
    """Return whether mmdebstrap and buildah can run. Unlike nodes, they need only namespaces and mounts."""
    if platform.system() != "Linux":
        return False
    try:
        _create_namespaces()
    except DevError:
        return False
    return True


def main() -> None:
    sys.exit(obstacle() or None)
