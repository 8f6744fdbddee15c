"""Swap the data directory for the one that an in-place Restore prepared.

    pgdata.restored-UID   the restored data; complete once it has its marker, and unused until the Lease selects it
    pgdata                the live data
    pgdata.before-UID     the replaced data, kept until a user confirms that it is no longer needed

The Restore's Job creates the first directory and touches no other. The swap takes two renames, and `pgdata` does not
exist between them. If the agent crashes there, the Lease still asks for the restored data, so the next agent performs
the second rename.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from matriarch.agent.postgres import files
from matriarch.agent.postgres.datadir import DataDirectory
from matriarch.agent.postgres.handle import DISK_TIMEOUT, ServerHandle
from matriarch.common.errors import Refused
from matriarch.postgres.restore_marker import BEFORE, MARK, RESTORED, restored_by


class RestoredData:
    """Swap in the data of an in-place Restore, and remove what it leaves behind."""

    def __init__(self, handle: ServerHandle, datadir: DataDirectory) -> None:
        self._handle = handle
        self._datadir = datadir

    async def current_restore(self) -> str:
        """Return the UID of the Restore that created the current data, or an empty string if none did."""
        return await files.in_thread(DISK_TIMEOUT, _mark, self._handle.paths.pgdata)

    async def staged(self) -> tuple[str, ...]:
        """Return the UIDs of the Restores whose data is complete and waiting next to the data directory."""
        return await files.in_thread(DISK_TIMEOUT, self._staged)

    def _staged(self) -> tuple[str, ...]:
        return tuple(uid for uid, path in self._directories(RESTORED) if _mark(path) == uid)

    async def staged_or_partial(self) -> tuple[str, ...]:
        """Return the UIDs of the Restores that have any data next to the data directory, complete or not."""
        return await files.in_thread(DISK_TIMEOUT, lambda: tuple(uid for uid, _ in self._directories(RESTORED)))

    async def replaced(self) -> tuple[str, ...]:
        """Return the UIDs of the Restores whose replaced data is still on the volume."""
        return await files.in_thread(DISK_TIMEOUT, lambda: tuple(uid for uid, _ in self._directories(BEFORE)))

    async def swap_in(self, restore: str) -> None:
        """Swap in the data of the Restore with this UID, and keep the current data as `pgdata.before-UID`.

        Raise Refused if the restored data is incomplete or a server is running. Safe to retry after any interruption.
        """
        await self._datadir.assert_stopped("replace the data directory")
        await self._datadir.kill_orphaned_tools()
        await files.in_thread(DISK_TIMEOUT, self._swap_in, restore)
        self._handle.stream = None

    def _swap_in(self, restore: str) -> None:
        waiting = self._datadir.sibling(RESTORED + restore)
        kept = self._datadir.sibling(BEFORE + restore)
        if _mark(waiting) != restore:
            raise Refused(f"{waiting} does not contain the complete data of Restore {restore}", reason="NoRestoredData")
        if self._handle.paths.pgdata.exists():
            if kept.exists():
                raise Refused(
                    f"cannot replace {self._handle.paths.pgdata}: {kept} already exists", reason="DataDirectoryExists"
                )
            files.rename_durably(self._handle.paths.pgdata, kept)
        files.remove_durably(self._datadir.sibling("rewinding"))  # the marker referred to the replaced data
        files.rename_durably(waiting, self._handle.paths.pgdata)

    async def remove_leftovers(
        self, kept: Collection[str], waiting: Collection[str], *, timeout: float = 600.0
    ) -> None:
        """Remove the data replaced by the Restores in `replaced`, and the unused data of the Restores in `waiting`."""
        await files.in_thread(timeout, self._remove_leftovers, kept, waiting)

    def _remove_leftovers(self, kept: Collection[str], waiting: Collection[str]) -> None:
        for uid, path in self._directories(BEFORE):
            if uid in kept:
                files.remove_tree(path)
        for uid, path in self._directories(RESTORED):
            if uid in waiting:
                (path / MARK).unlink(missing_ok=True)  # first, so that partly removed data never looks complete
                files.remove_tree(path)

    def _directories(self, kind: str) -> list[tuple[str, Path]]:
        begin = f"{self._handle.paths.pgdata.name}.{kind}"
        paths = self._handle.paths.volume.glob(f"{begin}*")
        return sorted((path.name.removeprefix(begin), path) for path in paths)


def _mark(directory: Path) -> str:
    try:
        return restored_by((directory / MARK).read_text())
    except FileNotFoundError:
        return ""
