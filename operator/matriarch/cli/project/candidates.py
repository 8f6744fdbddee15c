"""Decide which of the databases that a project mentions is the application's. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from enum import IntEnum
from pathlib import Path

from matriarch.settings.project import DatabaseChoice, DatabaseIdentity
from matriarch.settings.sources.compose import is_compose
from matriarch.settings.sources.reference import Reference

_AUXILIARY = re.compile(
    r"(?<![a-z])(tests?|testing|e2e|ci|shadow|replica|readonly|cache|queue|cable|celery|celerybeat|coverage"
    r"|backup|bak|old|copy)(?![a-z])",
    re.IGNORECASE,
)
_DIRECT = re.compile("DIRECT(_|$)|UNPOOLED|NON_POOLING")


class Rank(IntEnum):
    CONVENTIONAL = 0  # DATABASE_URL, or the choice of Prisma, Django or Alembic. Scripts rely on it since 0.5.
    CONFIGURED = 1  # another setting of the application
    POSSIBLE = 2  # a Compose service, a SQLite file, or a setting that may be another program's
    COMMITTED = 3  # a SQLite file in Git, which is more often a sample or an index than live data
    AUXILIARY = 4  # for tests, a cache or the like; never taken unasked


@dataclass(frozen=True, slots=True)
class Candidate:
    url: str = field(repr=False)
    origin: str
    rank: Rank = Rank.CONVENTIONAL
    reference: Reference | None = None  # None if later commands cannot read the setting
    is_guess: bool = False  # No setting of the application names it.

    @property
    def identity(self) -> DatabaseIdentity:
        return DatabaseChoice(self.url).identity

    @property
    def file(self) -> Path:
        return self.reference.file if self.reference else Path()


def is_auxiliary(name: str) -> bool:
    return bool(_AUXILIARY.search(name))


def distinct(candidates: Sequence[Candidate]) -> list[Candidate]:
    """Return one candidate for each database, the most likely first."""
    ranked: list[Candidate] = []
    for candidate in candidates:
        is_superseded = any(_is_superseded_by(candidate, other) for other in candidates)
        ranked.append(replace(candidate, rank=Rank.AUXILIARY) if is_superseded else candidate)
    by_identity: dict[DatabaseIdentity, Candidate] = {}
    for candidate in sorted(ranked, key=lambda candidate: candidate.rank):
        by_identity.setdefault(candidate.identity, candidate)
    return list(by_identity.values())


def _is_superseded_by(candidate: Candidate, other: Candidate) -> bool:
    """Return whether `other` is a better description of the same server."""
    if candidate.rank is Rank.CONVENTIONAL or other.rank is Rank.AUXILIARY or not other.identity.server:
        return False
    if is_compose(candidate.file.name):  # The service knows only the database that it creates first.
        return not is_compose(other.file.name) and candidate.identity.server == other.identity.server
    is_pooled = _DIRECT.search(other.origin) and not _DIRECT.search(candidate.origin)
    return bool(is_pooled) and candidate.file == other.file and candidate.identity.name == other.identity.name


def unattended_choice(candidates: Sequence[Candidate], *, has_doubts: bool) -> Candidate | None:
    """Return the one of the `distinct` candidates that outranks all others.

    `has_doubts` means that a setting could not be used, so that the application's database may not be among them.
    """
    first, *others = candidates
    if first.rank is Rank.CONVENTIONAL:
        return first
    if has_doubts or first.rank is Rank.AUXILIARY or any(other.rank is first.rank for other in others):
        return None
    return first
