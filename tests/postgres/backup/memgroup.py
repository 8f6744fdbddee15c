"""Limit memory as a container runtime does, with cgroup v1 or v2."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from dev.kubebox import cgroups
from dev.machine.privileges import need_privileges


@dataclass(frozen=True)
class MemoryGroup:
    folder: Path
    v2: bool

    def popen(self, words: Sequence[str], env: Mapping[str, str], stderr: int | None = None) -> subprocess.Popen[bytes]:
        """Start a program in the cgroup. Its children count towards the limit too."""
        enter = f'echo $$ > {self.folder}/cgroup.procs && exec "$@"'
        return subprocess.Popen(
            ["sh", "-c", enter, "sh", *words], env=dict(env), stderr=stderr, stdout=subprocess.DEVNULL
        )

    def killed(self) -> int:
        """Return the number of OOM kills in the cgroup."""
        text = (self.folder / ("memory.events" if self.v2 else "memory.oom_control")).read_text()
        return sum(int(line.split()[1]) for line in text.splitlines() if line.startswith("oom_kill "))

    def anonymous(self) -> int:
        """Return the bytes of anonymous memory, without the page cache, which is reclaimable and fills any limit."""
        text = (self.folder / "memory.stat").read_text()
        prefix = "anon " if self.v2 else "total_rss "
        return sum(int(line.split()[1]) for line in text.splitlines() if line.startswith(prefix))


@contextmanager
def memory_group(limit: int) -> Iterator[MemoryGroup]:
    """Yield a new cgroup that may use `limit` bytes."""
    need_privileges("a memory limit")
    v2 = cgroups.is_v2()
    with cgroups.temporary("memory") as folder:
        (folder / ("memory.max" if v2 else "memory.limit_in_bytes")).write_text(str(limit))
        if v2:
            with contextlib.suppress(OSError):  # the kernel may not account for swap
                (folder / "memory.swap.max").write_text("0")
        yield MemoryGroup(folder, v2)
