"""Create and remove cgroups, on cgroup v1 and v2.

On v2, a cgroup has only the controllers that its parent lists in `cgroup.subtree_control`. systemd manages that file
in the root cgroup, and disables the controllers that no unit needs. The kernel refuses this while a child passes a
controller on to its own children. Clusters and temporary cgroups have two levels, and so keep their limits.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import time
from collections.abc import Iterator
from pathlib import Path

from dev.host import DevError

ROOT = Path("/sys/fs/cgroup")
_KUBELET_CONTROLLERS = ("cpu", "cpuset", "memory", "pids")


def is_v2() -> bool:
    return (ROOT / "cgroup.controllers").exists()


def folder(name: str, controller: str) -> Path:
    """Return the folder with a controller's files for the cgroup `name`. Controllers go by their v1 names."""
    hierarchy = ROOT if is_v2() else ROOT / controller
    return hierarchy / name.lstrip("/")


def of_process(pid: int, controller: str, proc: Path = Path("/proc")) -> Path:
    """Return the folder of a process's cgroup."""
    with contextlib.suppress(OSError):
        for line in (proc / str(pid) / "cgroup").read_text().splitlines():
            _, controllers, name = line.split(":", 2)
            # The line of v2 lists no controllers. Named v1 hierarchies may be mounted beside it.
            if ("" if is_v2() else controller) in controllers.split(","):
                return folder(name, controller)
    raise DevError(f"process {pid} has exited, or has no {controller} cgroup")


def _hierarchies() -> list[Path]:
    if is_v2():
        return [ROOT]
    return [path for path in ROOT.iterdir() if path.is_dir() and not path.is_symlink()]


def _controllers() -> list[str]:
    return (ROOT / "cgroup.controllers").read_text().split()


def obstacle() -> str:
    """Return why new cgroups cannot get the controllers that a kubelet needs, or "" if they can."""
    if not is_v2():
        return ""
    missing = [name for name in _KUBELET_CONTROLLERS if name not in _controllers()]
    if missing:
        return (
            f"{ROOT} lacks these cgroup controllers: {', '.join(missing)}; "
            "enable them in the kernel, or delegate them to this container"
        )
    # Only the machine's own root cgroup may both hold processes and pass controllers on. It has no `cgroup.type`.
    if (ROOT / "cgroup.type").exists() and (ROOT / "cgroup.procs").read_text().strip():
        return (
            "this container's root cgroup holds processes, so cgroup v2 allows no limits below it; "
            "start the container with --cgroupns=host, or move its processes into a child cgroup"
        )
    return ""


def create(name: str) -> None:
    """Create a cgroup and its parents with every controller, unless they exist."""
    if reason := obstacle():
        raise DevError(reason)
    for hierarchy in _hierarchies():
        parent = hierarchy
        for part in name.strip("/").split("/"):
            child = parent / part
            child.mkdir(exist_ok=True)
            if is_v2():
                _enable_controllers(parent)
            else:
                _inherit_cpuset(child)
            parent = child


def _enable_controllers(parent: Path) -> None:
    file = parent / "cgroup.subtree_control"
    request = " ".join(f"+{name}" for name in _controllers())
    try:
        file.write_text(request)
    except OSError as error:
        raise DevError(f"cannot write `{request}` to {file}: {error.strerror}") from error


def _inherit_cpuset(cgroup: Path) -> None:
    """On v1, a new cpuset is empty and accepts no process."""
    for name in ("cpuset.cpus", "cpuset.mems"):
        file = cgroup / name
        if file.exists() and not file.read_text().strip():
            file.write_text((cgroup.parent / name).read_text())


def set_cpu_weight(name: str, programs: int) -> None:
    """Give a cgroup as much of a busy CPU as this many programs of default weight get."""
    cgroup = folder(name, "cpu")
    if is_v2():
        (cgroup / "cpu.weight").write_text(str(min(100 * programs, 10_000)))
    else:
        (cgroup / "cpu.shares").write_text(str(1024 * programs))


def remove(name: str, timeout: float = 5.0) -> None:
    """Remove a cgroup and its descendants. One that still has processes after `timeout` seconds is left in place."""
    deadline = time.monotonic() + timeout
    for hierarchy in _hierarchies():
        top = hierarchy / name.strip("/")
        _remove_empty(top)
        while top.exists() and time.monotonic() < deadline:  # killed processes take a moment to leave
            time.sleep(0.05)
            _remove_empty(top)


def _remove_empty(top: Path) -> None:
    for path, _, _ in os.walk(top, topdown=False):
        with contextlib.suppress(OSError):
            Path(path).rmdir()


@contextlib.contextmanager
def temporary(controller: str) -> Iterator[Path]:
    """Yield the folder of a new cgroup, in which a test can set one controller's limits."""
    parent = f"/matriarch.test.{secrets.token_hex(4)}"
    name = f"{parent}/limited"
    try:
        create(name)
        yield folder(name, controller)
    finally:
        remove(parent)
