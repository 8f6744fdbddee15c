"""The clock fault steps the wall clock of running processes, and no other clock."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.common.processes import Process
from bench.history import clock
from dev.host import DevError

pytestmark = pytest.mark.skipif(
    sys.platform != "linux" or shutil.which("cc") is None, reason="needs Linux and a C compiler"
)

PRINT_CLOCKS = """
import sys, time
for _ in sys.stdin:
    print(time.time(), time.clock_gettime(time.CLOCK_MONOTONIC), time.clock_gettime(time.CLOCK_BOOTTIME), flush=True)
"""


@pytest.fixture
def container_root(tmp_path: Path) -> Path:
    """A container's file system, where its node's containerd would have it."""
    path = tmp_path / "node1" / "containerd" / "tasks" / "k8s.io" / "f00" / "rootfs"
    (path / "etc").mkdir(parents=True)
    clock.load(path, seen=path)
    return path


@pytest.fixture
def process(container_root: Path) -> Iterator[subprocess.Popen[str]]:
    environment = {**os.environ, "LD_PRELOAD": (container_root / clock.PRELOAD).read_text().strip()}
    with subprocess.Popen(
        [sys.executable, "-c", PRINT_CLOCKS], env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as child:
        yield child
        child.kill()


def clock_offsets(process: subprocess.Popen[str]) -> list[int]:
    """Return the offset of each of the process's clocks from ours, in whole seconds."""
    assert process.stdin is not None
    assert process.stdout is not None
    process.stdin.write("\n")
    process.stdin.flush()
    readings = [float(text) for text in process.stdout.readline().split()]
    local_readings = (time.time(), time.monotonic(), time.clock_gettime(time.CLOCK_BOOTTIME))
    return [round(reading - local) for reading, local in zip(readings, local_readings, strict=True)]


def test_only_the_wall_clock_is_stepped_and_reset(
    container_root: Path, process: subprocess.Popen[str], tmp_path: Path
) -> None:
    assert clock_offsets(process) == [0, 0, 0]
    clock.move(container_root, 3600)
    assert clock_offsets(process) == [3600, 0, 0]
    clock.move(container_root, -600)
    assert clock_offsets(process) == [-600, 0, 0]
    clock.reset_offsets(tmp_path)  # as after a run that was interrupted
    assert clock_offsets(process) == [0, 0, 0]


def test_loaded_requires_the_library_in_every_process(process: subprocess.Popen[str]) -> None:
    clock_offsets(process)  # wait until it has started
    without_library, with_library = (Process(pid, 1, 0, "python") for pid in (os.getpid(), process.pid))
    assert clock.loaded([with_library])
    assert not clock.loaded([without_library, with_library])
    assert not clock.loaded([])


def test_moving_the_clock_of_a_deleted_container_does_nothing(container_root: Path, tmp_path: Path) -> None:
    shutil.rmtree(container_root)
    clock.move(container_root, 0)
    clock.reset_offsets(tmp_path)
    assert not container_root.exists()
    with pytest.raises(DevError, match="does not run"):
        clock.root(tmp_path, [Process(os.getpid(), 1, 0, "python")])
