"""Track the peak memory of Pods that start during a soak. Most Jobs finish between two regular samples."""

from __future__ import annotations

import contextlib
import re
from collections import defaultdict
from pathlib import Path

from bench.cluster.throughput import MEBIBYTE, usage

INTERVAL_SECONDS = 0.5


class PodPeaks:
    def __init__(self, cgroup: str, proc: Path = Path("/proc")) -> None:
        """Track only the Pods below `cgroup`. Reading PSS is costly, and the machine may run other clusters."""
        self._proc = proc
        self._pod_uid = re.compile(rf":{re.escape(cgroup)}/.*/pod([0-9a-f-]{{36}})")
        self._older_pods = set(self._pids_by_pod())
        self.mib: dict[str, float] = {}  # PSS by Pod UID

    def sample(self) -> None:
        for uid, pids in self._pids_by_pod().items():
            if uid not in self._older_pods:
                self.mib[uid] = max(self.mib.get(uid, 0), sum(map(self._pss, pids)) / MEBIBYTE)

    def _pss(self, pid: int) -> int:
        try:
            return usage(pid, self._proc).pss
        except (OSError, StopIteration):  # the process has exited
            return 0

    def _pids_by_pod(self) -> dict[str, list[int]]:
        pids = defaultdict(list)
        for folder in self._proc.glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if pod := self._pod_uid.search((folder / "cgroup").read_text()):
                    pids[pod[1]].append(int(folder.name))
        return pids
