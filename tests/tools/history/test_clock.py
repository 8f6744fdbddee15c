"""A clock is moved for processes that run, and no other clock with it."""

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

TELL = """
import sys, time
for _ in sys.stdin:
    print(time.time(), time.clock_gettime(time.CLOCK_MONOTONIC), time.clock_gettime(time.CLOCK_BOOTTIME), flush=True)
"""


@pytest.fixture
def there(tmp_path: Path) -> Path:
    """A container's file system, where its node's containerd would have it."""
    path = tmp_path / "node1" / "containerd" / "tasks" / "k8s.io" / "f00" / "rootfs"
    (path / "etc").mkdir(parents=True)
    clock.load(path, seen=path)
    return path


@pytest.fixture
def process(there: Path) -> Iterator[subprocess.Popen[str]]:
    environment = {**os.environ, "LD_PRELOAD": (there / clock.PRELOAD).read_text().strip()}
    with subprocess.Popen(
        [sys.executable, "-c", TELL], env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as child:
        yield child
        child.kill()


def apart(process: subprocess.Popen[str]) -> list[int]:
    """Whole seconds by which each of its clocks differs from ours."""
    assert process.stdin is not None
    assert process.stdout is not None
    process.stdin.write("\n")
    process.stdin.flush()
    told = [float(text) for text in process.stdout.readline().split()]
    ours = (time.time(), time.monotonic(), time.clock_gettime(time.CLOCK_BOOTTIME))
    return [round(theirs - own) for theirs, own in zip(told, ours, strict=True)]


def test_the_time_of_day_jumps_and_comes_back(there: Path, process: subprocess.Popen[str], tmp_path: Path) -> None:
    assert apart(process) == [0, 0, 0]
    clock.move(there, 3600)
    assert apart(process) == [3600, 0, 0]
    clock.move(there, -600)
    assert apart(process) == [-600, 0, 0]
    clock.right(tmp_path)  # as after a run that was interrupted
    assert apart(process) == [0, 0, 0]


def test_who_started_before_has_no_such_clock(process: subprocess.Popen[str]) -> None:
    apart(process)  # it runs
    mine, theirs = (Process(pid, 1, 0, "python") for pid in (os.getpid(), process.pid))
    assert clock.loaded([theirs])
    assert not clock.loaded([mine, theirs])
    assert not clock.loaded([])


def test_a_container_that_is_gone_is_no_harm(there: Path, tmp_path: Path) -> None:
    shutil.rmtree(there)
    clock.move(there, 0)
    clock.right(tmp_path)
    assert not there.exists()
    with pytest.raises(DevError, match="does not run"):
        clock.root(tmp_path, [Process(os.getpid(), 1, 0, "python")])
