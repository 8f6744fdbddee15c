"""Keep a loss of backups known on one server, until a user acknowledges it. Pure.

`integrity.py` finds what is missing. A lost backup stays in the machine's memory, so later backups do not hide it, and
the loss ends by itself if the backup returns. Backups that are found missing together share one token, the digest of
the newest. A gap in the chain of manifests shows the same digest, so a machine without that memory accepts the token.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import dataclass, replace

from matriarch.decide.backup.integrity import Missing

MAX_REMEMBERED = 2000
"""The chain of manifests covers older backups."""


@dataclass(frozen=True, slots=True)
class SeenBackup:
    id: str
    sha256: str
    lost_with: str | None = None
    """Once it is missing, the token that acknowledges that."""


@dataclass(frozen=True, slots=True)
class Loss:
    token: str
    message: str


def _token(sha256: str) -> str:
    return f"loss:{sha256[:12]}"


def remember(
    seen: Sequence[SeenBackup], stored: Sequence[SeenBackup], missing: Sequence[Missing], damaged_ids: Container[str]
) -> tuple[SeenBackup, ...]:
    """Return the new memory, without the backups that were properly deleted. All lists have the oldest first."""
    digests = {item.sha256 for item in missing}
    lost = [backup for backup in seen if backup.sha256 in digests]
    if new := [backup for backup in lost if backup.lost_with is None]:
        lost = [replace(backup, lost_with=backup.lost_with or _token(new[-1].sha256)) for backup in lost]
    damaged = [backup for backup in seen if backup.id in damaged_ids and backup not in stored]
    return (*lost[-MAX_REMEMBERED:], *damaged, *stored[-MAX_REMEMBERED:])


def find_losses(seen: Sequence[SeenBackup], missing: Sequence[Missing]) -> tuple[Loss, ...]:
    """`seen` is the result of `remember`."""
    tokens = {backup.sha256: backup.lost_with for backup in seen}
    losses = []
    for item in missing:
        token = None if item.is_gap else tokens.get(item.sha256)
        if token is not None:
            losses.append(Loss(token, item.message))
        elif item.is_gap:
            losses.append(Loss(_token(item.sha256), item.message))
    return tuple(losses)
