"""Name CPU architectures as Kubernetes does.

PostgreSQL's files are not fully portable between them. `char` is signed on amd64 and unsigned on arm64, so a `pg_trgm`
index that was built on one silently misses rows with non-ASCII text on the other.
"""

from __future__ import annotations

import platform
from functools import cache
from pathlib import Path

_NAMES = {"x86_64": "amd64", "aarch64": "arm64", "arm64": "arm64", "ppc64le": "ppc64le", "s390x": "s390x"}
_KERNEL = Path("/proc/sys/kernel/arch")


def process_architecture() -> str | None:
    """Return the architecture that this process runs as, or None for an unknown one."""
    return _NAMES.get(platform.machine())


@cache
def node_architecture() -> str | None:
    """Return the node's architecture. It differs from that of the process if the image runs under emulation."""
    try:
        return _NAMES.get(_KERNEL.read_text(encoding="ascii").strip())
    except OSError:  # before Linux 6.1
        return process_architecture()


def restore_warnings(backup: str | None) -> tuple[str, ...]:
    """Return a warning if a physical backup from the architecture `backup` is restored on another one."""
    here = process_architecture()
    if backup is None or here is None or backup == here:
        return ()
    message = (
        f"The backup was made on {backup} and restored on {here}. Indexes such as those of pg_trgm can then miss "
        f"rows: run REINDEX DATABASE in each database, or restore on {backup}."
    )
    return (message,)
