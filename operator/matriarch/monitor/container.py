"""Read the memory use of the database's container from its cgroup, version 2 or 1."""

from __future__ import annotations

from pathlib import Path

CGROUP = Path("/sys/fs/cgroup")


def memory_bytes(root: Path = CGROUP) -> int | None:
    """Return private and shared memory. The page cache is left out, because it fills whatever is free."""
    fields = _fields(root / "memory.stat") or _fields(root / "memory/memory.stat")
    private = fields.get("anon", fields.get("rss"))
    return None if private is None else private + fields.get("shmem", 0)


def _fields(path: Path) -> dict[str, int]:
    try:
        return {name: int(value) for name, value in map(str.split, path.read_text().splitlines())}
    except (OSError, ValueError):
        return {}
