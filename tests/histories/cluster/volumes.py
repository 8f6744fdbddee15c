"""Fill a cluster's volumes with little WAL, because every later restore of the history replays it."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator

import asyncpg

from tests.e2e.inside import PodShell
from tests.histories.cluster.machine import PATIENCE, ClusterMachine

MIB = 1 << 20
_RESUME_SECONDS = 120  # The archiver's next attempt, its backlog, and then 15 s, beside other histories.
_SCRATCH_WRITE = "DROP TABLE IF EXISTS scratch; CREATE TABLE scratch AS SELECT generate_series(1, 100)"


@contextlib.contextmanager
def leaving_free(machine: ClusterMachine, free_bytes: int) -> Iterator[None]:
    shells = [PodShell(machine.cluster, name) for name in machine.cluster.instances()]
    for shell in shells:
        if shell.free() > free_bytes + 16 * MIB:
            shell.fill_volume(free_bytes)
    yield
    for shell in shells:
        shell.remove_filler()


def write_until_refused(machine: ClusterMachine, *, closing_segments: bool = False) -> None:
    """Without `closing_segments`, a volume that has grown ends the attempt."""
    deadline = time.monotonic() + (PATIENCE if closing_segments else 30)
    while time.monotonic() < deadline:
        if refusal := _try_write(machine):
            machine.log(f"A write was refused: {refusal}")
            return
        if closing_segments:
            PodShell(machine.cluster, machine.cluster.primary).sql("SELECT pg_switch_wal()")
        time.sleep(0.5)
    assert not closing_segments, "WAL has not filled the volumes"


def await_write(machine: ClusterMachine) -> bool:
    deadline = time.monotonic() + _RESUME_SECONDS
    while _try_write(machine):
        if time.monotonic() > deadline:
            return False
        time.sleep(1)
    return True


def _try_write(machine: ClusterMachine) -> str:
    """Return the error, or an empty string. The table is no part of the recorded state."""
    try:
        machine.cluster.database().execute(_SCRATCH_WRITE, timeout=20)
    except (asyncpg.PostgresError, asyncpg.InterfaceError, OSError) as error:
        return repr(error)
    return ""
