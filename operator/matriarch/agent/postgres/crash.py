"""Find out how PostgreSQL crashed. Only numbers are read, never its log, which names the killed query."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from matriarch.decide.ha.failover_cause import crash_cause

SIGNAL_FILE = "matriarch_log.signal"  # written by images/postgres/matriarch_log.c
OOM_COUNTERS = (Path("/sys/fs/cgroup/memory.events"), Path("/sys/fs/cgroup/memory/memory.oom_control"))


class CrashInspector:
    """Reads nothing from the data volume, which may hang."""

    def __init__(self, socket_dir: Path) -> None:
        self._signal_file = socket_dir / SIGNAL_FILE
        self._oom_kills = _count_oom_kills()

    def cause(self, exit_status: int) -> str:
        """Return a key of `failover_cause.DESCRIPTIONS`. Call this once for each exit of the postmaster."""
        earlier_kills = self._oom_kills
        self._oom_kills = _count_oom_kills()
        try:
            signal_number = int(self._signal_file.read_text())
        except (OSError, ValueError):
            signal_number = max(0, -exit_status)  # the postmaster's own
        return crash_cause(signal_number, out_of_memory=self._oom_kills > earlier_kills)


def _count_oom_kills() -> int:
    """Return how many of the container's processes the kernel has killed for memory, with cgroup v2 or v1."""
    for path in OOM_COUNTERS:
        with suppress(OSError, ValueError, KeyError):
            return int(dict(map(str.split, path.read_text().splitlines()))["oom_kill"])
    return 0
