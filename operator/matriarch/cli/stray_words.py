"""Advise a user without Kubernetes whose argument was read as the name of a cluster."""

from __future__ import annotations

import difflib
from typing import get_args

from matriarch.cli.doctor.check import Area

_INSTEAD_OF_BACKUP = {
    "list": "backups",
    "ls": "backups",
    "create": "backup",
    "now": "backup",
    "delete": "delete-backup",
    "restore": "restore",
    "status": "status",
    "verify": "verify",
}


def advise(command: str, word: str) -> str:
    """Return the sentences that precede the error about the missing kubeconfig."""
    meant = _INSTEAD_OF_BACKUP.get(word) if command in ("backup", "backups") else None
    if command == "doctor" and (areas := difflib.get_close_matches(word, get_args(Area), 1)):
        meant = f"doctor {areas[0]}"
    advice = f"Did you mean `matriarch {meant}`?" if meant else f"See `matriarch {command} --help`."
    return f"`{word}` was read as the name of a cluster in Kubernetes. {advice}"
