"""The losses that the user has allowed. Pure.

The entry `NAME` allows every loss of that migration. `NAME:OBJECT` allows the loss of one table or its rows, or of one
part of a table, such as `account.staff`. A table does not stand for its columns.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Allowance:
    """What one migration may lose."""

    everything: bool = False
    objects: frozenset[str] = frozenset()

    @classmethod
    def of(cls, migration: str, entries: Collection[str]) -> Allowance:
        prefix = f"{migration}:"  # The name may be that of an image, with colons of its own.
        objects = (_normalize(entry.removeprefix(prefix)) for entry in entries if entry.startswith(prefix))
        return cls(migration in entries, frozenset(objects))

    def covers(self, object_name: str) -> bool:
        return self.everything or _normalize(object_name) in self.objects


ALLOW_ALL = Allowance(everything=True)
ALLOW_NONE = Allowance()


def _normalize(name: str) -> str:
    return name.replace('"', "").lower().removeprefix("public.")
