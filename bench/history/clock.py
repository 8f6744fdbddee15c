"""A clock that jumps for one instance alone: its processes load a library that moves CLOCK_REALTIME for them.

The image knows nothing of it. The library is put from outside into the file system of the running container, and goes
with that. Who runs already has not loaded it: so `load` comes first, and a jump then strikes living processes. PID 1
stays without, for its end is that of the container; it reads no clock that can be set.
"""

from __future__ import annotations

import contextlib
import struct
from collections.abc import Sequence
from pathlib import Path

from bench.common.processes import Process
from dev.host import DevError, run

SOURCE = Path(__file__).with_name("clock.c")
LIBRARY = "etc/fault-clock.so"
AHEAD = "etc/fault-clock"
PRELOAD = "etc/ld.so.preload"


def root(state: Path, processes: Sequence[Process]) -> Path:
    """The file system of the container of these, as its node's containerd has it: writable.

    `state`: the folder of what the nodes keep while they run.
    """
    for process in processes:
        with contextlib.suppress(OSError):
            container = Path(f"/proc/{process.pid}/cgroup").read_text().splitlines()[0].rpartition("/")[2]
            for path in state.glob(f"*/containerd/*/k8s.io/{container}/rootfs"):
                return path
    raise DevError("the container does not run now")


def load(there: Path, seen: Path = Path("/")) -> None:
    """Whatever starts in this container from now on has a clock that can be moved. `seen`: `there` as it sees it."""
    _write(there, 0, new=True)
    library = there / LIBRARY
    options = ("-std=gnu11", "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", f'-DAHEAD="{seen / AHEAD}"')
    run("cc", *options, "-o", library, SOURCE)
    for path in (library, there / AHEAD):
        path.chmod(0o755)  # for the user that the container runs as, whatever the mask is here
    (there / PRELOAD).write_text(f"{seen / LIBRARY}\n")
    (there / PRELOAD).chmod(0o644)


def loaded(processes: Sequence[Process]) -> bool:
    """Whether each of these has the library, and there are any."""
    try:
        return bool(processes) and all(LIBRARY in Path(f"/proc/{p.pid}/maps").read_text() for p in processes)
    except OSError:  # it ended while we looked
        return False


def move(there: Path, seconds: int) -> None:
    """The clock of all that have loaded the library is now so much ahead of the machine's; 0 sets it right.

    Nothing happens where the container is gone.
    """
    with contextlib.suppress(FileNotFoundError):
        _write(there, seconds)


def right(state: Path) -> None:
    """Every clock that an interrupted run has left wrong."""
    for path in state.glob(f"*/containerd/*/k8s.io/*/rootfs/{AHEAD}"):
        move(path.parent.parent, 0)


def _write(there: Path, seconds: int, *, new: bool = False) -> None:
    """In place and in one go: processes have the file mapped."""
    with (there / AHEAD).open("wb" if new else "r+b", buffering=0) as file:
        file.write(struct.pack("=q", seconds))
