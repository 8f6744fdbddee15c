"""Make containers, volumes or the whole machine slow, with control groups.

Each fault is a context manager. `reset` removes what a killed run left behind.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from dev.host import DevError, run
from dev.kubebox import cgroups
from dev.kubebox.names import Cluster

PERIOD_MICROSECONDS = 100_000  # the kubelet's default


def _cgroup_of(pid: int, controller: str) -> Path:
    cgroup = cgroups.of_process(pid, controller)
    # An exiting process reports the root cgroup, which must never be limited in its place.
    if cgroup == cgroups.folder("/", controller):
        raise DevError(f"process {pid} has exited, or is not in a container")
    return cgroup


def _write(file: Path, value: str) -> None:
    """Write a setting, unless its cgroup was removed with its container."""
    try:
        file.write_text(value)
    except OSError:
        if file.parent.exists():
            raise


def _saved_quotas(cluster: Cluster) -> Path:
    return cluster.run / "cpu-quotas"


def _restore_quota(saved: Path) -> None:
    file, value = saved.read_text().splitlines()
    _write(Path(file), value)
    saved.unlink()


@contextlib.contextmanager
def cpu_starved(cluster: Cluster, pid: int, millicores: int) -> Iterator[None]:
    """Limit the CPU of the container that runs `pid`. The kernel's minimum is 10 millicores."""
    cgroup = _cgroup_of(pid, "cpu")
    quota = cgroup / ("cpu.max" if cgroups.is_v2() else "cpu.cfs_quota_us")
    saved = _saved_quotas(cluster) / cgroup.name
    saved.parent.mkdir(exist_ok=True)
    saved.write_text(f"{quota}\n{quota.read_text()}")
    try:
        _write(quota, str(PERIOD_MICROSECONDS * millicores // 1000))
        yield
    finally:
        _restore_quota(saved)


def throttled_seconds(pid: int) -> float:
    """Return the total length of the periods in which the container of `pid` was stopped by a CPU limit."""
    container = _cgroup_of(pid, "cpu")
    # The Pod has a limit too, and the kernel may count a period for either or both, so this is a lower bound.
    stats = [
        dict(map(str.split, (group / "cpu.stat").read_text().splitlines())) for group in (container, container.parent)
    ]
    return max(int(stat["nr_throttled"]) for stat in stats) * PERIOD_MICROSECONDS / 1e6


def _limit_writes(cluster: Cluster, volume: Path, bytes_per_second: int | None) -> None:
    if not volume.is_relative_to(cluster.folder) or not volume.is_mount():
        raise DevError(f"{volume} is not a mounted volume of the cluster {cluster.name}")
    number = volume.stat().st_dev
    device = f"{os.major(number)}:{os.minor(number)}"
    pods = cgroups.folder(cluster.cgroup, "blkio")
    if cgroups.is_v2():
        _write(pods / "io.max", f"{device} wbps={bytes_per_second or 'max'}")
        return
    # In v1, limits are not inherited, and background writeback is charged to the root cgroup.
    for cgroup in (cgroups.folder("/", "blkio"), *(Path(folder) for folder, _, _ in os.walk(pods))):
        _write(cgroup / "blkio.throttle.write_bps_device", f"{device} {bytes_per_second or 0}")


@contextlib.contextmanager
def volume_throttled(cluster: Cluster, volume: Path, bytes_per_second: int) -> Iterator[None]:
    """Limit the write rate of one volume's loop device."""
    try:
        _limit_writes(cluster, volume, bytes_per_second)
        yield
    finally:
        _limit_writes(cluster, volume, None)


def write_rate(pid: int, volume: Path, megabytes: int) -> float:
    """Measure the bytes per second that the container of `pid` can write to a volume."""
    probe = volume / "write-probe"
    script = f'echo $$ > "$1" && exec dd if=/dev/zero of="$2" bs=1M count={megabytes} oflag=direct'
    started = time.monotonic()
    try:
        run("sh", "-c", script, "sh", _cgroup_of(pid, "blkio") / "cgroup.procs", probe, timeout=60)
        return megabytes * 2**20 / (time.monotonic() - started)
    finally:
        probe.unlink(missing_ok=True)


@contextlib.contextmanager
def _spinning(cgroup: Path, count: int) -> Iterator[list[int]]:
    """Run busy loops in a cgroup, and yield their process IDs. They also exit if this process is killed."""
    loops: list[subprocess.Popen[bytes]] = []
    start, release = os.pipe()  # the loops wait for end of file, so that they do not slow down their own creation
    try:
        with os.fdopen(start), os.fdopen(release, "w"):
            for _ in range(count):
                script = f"read _; while kill -0 {os.getpid()}; do :; done"
                loops.append(subprocess.Popen(["sh", "-c", script], stdin=start, stderr=subprocess.DEVNULL))
                (cgroup / "cgroup.procs").write_text(str(loops[-1].pid))
        yield [loop.pid for loop in loops]
    finally:
        for loop in loops:
            loop.kill()
        for loop in loops:
            loop.wait(timeout=60)


@contextlib.contextmanager
def machine_busy(cluster: Cluster, processes: int) -> Iterator[None]:
    """Run busy processes that compete with the Pods and the control plane.

    The scheduler treats all processes of one session as a single program, which the Pods would hardly notice. These
    get a top-level cgroup with the weight of as many separate programs.
    """
    name = _busy_cgroup(cluster)
    try:
        cgroups.create(name)
        cgroups.set_cpu_weight(name, processes)
        with _spinning(cgroups.folder(name, "cpu"), processes):
            yield
    finally:
        cgroups.remove(name)


def _busy_cgroup(cluster: Cluster) -> str:
    return f"{cluster.cgroup}.busy"


def available_cpu(pid: int, seconds: float = 2.0) -> float:
    """Measure the fraction of a core that one more process gets in the container of `pid`."""
    with _spinning(_cgroup_of(pid, "cpu"), 1) as (loop,):
        started = time.monotonic()
        time.sleep(seconds)
        user, system = Path(f"/proc/{loop}/stat").read_text().split()[13:15]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK") / (time.monotonic() - started)


def reset(cluster: Cluster) -> None:
    """Restore the CPU quotas and write rates of a cluster, and remove the cgroup of its busy processes."""
    cgroups.remove(_busy_cgroup(cluster))
    for saved in _saved_quotas(cluster).glob("*"):
        _restore_quota(saved)
    for volume in cluster.folder.glob("volumes/*/*/mount"):
        with contextlib.suppress(DevError, OSError):  # it is being deleted, or the kernel cannot throttle
            _limit_writes(cluster, volume, None)
