"""Keep a bucket from getting its first backup under a key that would be lost with this machine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.repository.crypto.keys import ENVIRONMENT, Kek, LocalKey
from matriarch.repository.generations import OpenStore
from matriarch.repository.history import History
from matriarch.repository.manifest_reader import is_authentic
from matriarch.repository.spec import StoreSpec
from matriarch.settings import stores
from matriarch.settings.acknowledged import how_to_acknowledge, is_acknowledged
from matriarch.settings.project import Project

_SEARCHED_BACKUPS = 1000  # Other projects may share the bucket.


@dataclass(frozen=True, slots=True)
class UnsavedKey:
    path: Path
    token: str
    advice: str


def find_unsaved_key(project: Project, keys: Sequence[Kek]) -> UnsavedKey | None:
    """Return the key that encrypts, if Matriarch generated it and the user has neither named nor saved it."""
    path = stores.generated_key_file(project)
    if path is None or not keys or not isinstance(keys[0], LocalKey):
        return None
    try:
        is_generated = Kek.read(path).id == keys[0].id
    except Refused:
        return None
    token = f"key:{keys[0].id}"
    if not is_generated or is_acknowledged(project, token):
        return None
    advice = f"Save a copy of {path} elsewhere, as in a password manager. Then {how_to_acknowledge(project, token)}."
    if not project.lookup("BACKUP_KEY_FILE"):  # That line of 0.7 overrides `.env`.
        advice += f" Or set {ENVIRONMENT} to a key of your own."
    return UnsavedKey(path, token, advice)


def require_saved_key(spec: StoreSpec, open_folder: OpenStore, keys: Sequence[Kek]) -> None:
    """Raise Refused (KeyNotSaved) before a bucket's first backup under such a key. Running backups never stop."""
    if spec.bucket is None or (unsaved := find_unsaved_key(Project.find(), keys)) is None:
        return
    backups = islice(History([spec], open_folder), _SEARCHED_BACKUPS)
    if not any(is_authentic(store, manifest, keys[:1]) for store, manifest in backups):
        raise Refused(
            f"{stores.address(spec)} gets no backup yet, because the key would be lost with this machine. "
            f"{unsaved.advice}",
            reason=Reason.KEY_NOT_SAVED,
        )
