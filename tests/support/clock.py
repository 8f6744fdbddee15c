"""A clock that a test moves forward under running programs, without patching them.

A preloaded library adds an offset to the wall clock and the monotonic clock, ends the waits that a jump has passed,
and lets files grow old. The test's own process and programs in Go keep the real time.
"""

from __future__ import annotations

import mmap
import shutil
import struct
import time
from pathlib import Path

from dev.host import MissingPrerequisiteError, run

MINUTE = 60
HOUR = 3600
DAY = 86_400
_COUNT = struct.Struct("q")
_JUMP = struct.Struct("qq")
_MAX_JUMPS = 100_000


class Clock:
    def __init__(self, folder: Path) -> None:
        """Every account that runs a program with this clock must be able to read `folder`."""
        if shutil.which("cc") is None:
            raise MissingPrerequisiteError("the tests' clock needs `cc`; install a C compiler", "a C compiler")
        library = folder / "clock.so"
        table = folder / "clock.jumps"
        run("cc", "-O2", "-shared", "-fPIC", "-o", library, Path(__file__).with_suffix(".c"))
        table.write_bytes(bytes(_COUNT.size + _MAX_JUMPS * _JUMP.size))
        for path in (library, table):
            path.chmod(0o755)
        with table.open("r+b") as file:
            self._table = mmap.mmap(file.fileno(), 0)
        self._jumps: list[tuple[float, int]] = []  # the real time, and the offset from then on
        self.offset = 0
        self.environment = {"LD_PRELOAD": str(library), "TEST_CLOCK": str(table)}

    def now(self) -> float:
        return time.time() + self.offset

    def at(self, real_time: float) -> float:
        """Return what this clock showed at a real time."""
        return real_time + next((offset for since, offset in reversed(self._jumps) if since <= real_time), 0)

    def jump(self, seconds: int) -> None:
        self.offset += seconds
        position = _COUNT.size + len(self._jumps) * _JUMP.size
        _JUMP.pack_into(self._table, position, time.time_ns(), self.offset * 10**9)
        self._jumps.append((time.time(), self.offset))
        # Last, because the programs read without a lock. `pack_into` would first clear the count.
        memoryview(self._table).cast("q")[0] = len(self._jumps)
