"""The losses that the user has allowed. Pure.

The entry `NAME` allows every loss of that migration. `NAME:OBJECT` allows the loss of one table or its rows, or of one
part of a table, such as `account.staff`. A table does not stand for its columns.

A file allows its own loss with the comment `-- matriarch: allow-destructive OBJECT`. That form always names an object,
so that the reviewer of the file sees what is lost. A reason may follow after another `--`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from matriarch.migrations.source import MigrationFile
from matriarch.migrations.source.comments import find_comments

_ALLOWING_COMMENT = re.compile(r"--\s*matriarch:\s*allow-destructive\s+(?P<object>\S.*?)(\s+--.*)?$")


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


def allowed_in_files(files: Iterable[MigrationFile]) -> tuple[str, ...]:
    """Return the entries that the files' comments stand for."""
    entries = []
    for file in files:
        if "allow-destructive" not in file.text:  # cheaper than finding the comments
            continue
        matches = (_ALLOWING_COMMENT.match(comment.text) for comment in find_comments(file.text))
        entries += [f"{file.name}:{match['object']}" for match in matches if match]
    return tuple(entries)


def _normalize(name: str) -> str:
    return name.replace('"', "").lower().removeprefix("public.")
