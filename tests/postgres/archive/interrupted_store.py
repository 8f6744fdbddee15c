"""A store that interrupts its caller."""

from __future__ import annotations

from typing import Any

from matriarch.repository.stores.base import Store


class Killed(Exception):  # noqa: N818 - reads as what happened
    """Simulates that the process was killed during a store call."""


class InterruptedStore:
    """A store that raises `Killed` after applying its `calls`-th change, before the caller sees the result."""

    def __init__(self, store: Store, calls: int) -> None:
        self._store = store
        self._changes_until_kill = calls

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    def put(self, key: str, data: bytes, *, if_absent: bool = False) -> None:
        self._store.put(key, data, if_absent=if_absent)
        self._count_change()

    def delete(self, key: str) -> None:
        self._store.delete(key)
        self._count_change()

    def _count_change(self) -> None:
        self._changes_until_kill -= 1
        if self._changes_until_kill == 0:
            raise Killed
