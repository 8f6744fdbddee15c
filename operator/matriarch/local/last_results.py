"""Remember the last backup, drill and maintenance run of a database on this machine, for `status` and the dashboard.

The results are kept in the project's `.matriarch/`, which cron and `serve` share, or else in the user's state
directory. They are a convenience: no command fails because they cannot be written or read.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import secrets
from pathlib import Path
from typing import Any

from matriarch.common.errors import MatriarchError
from matriarch.common.folder_owner import make_folder, open_file
from matriarch.common.state_folder import state_folder
from matriarch.repository.spec import StoreSpec
from matriarch.settings.home import PRIVATE_FOLDER
from matriarch.settings.project import DatabaseChoice, Project

_ERRORS = (OSError, RuntimeError, ValueError, MatriarchError)


def save(url: str, kind: str, document: Any) -> None:
    with contextlib.suppress(*_ERRORS):
        _write(_path(_database_name(url), kind), document)


def load(url: str, kind: str) -> Any:
    """Return the saved document, or None."""
    try:
        return json.loads(_path(_database_name(url), kind).read_bytes())
    except _ERRORS:
        return None


def save_of_store(spec: StoreSpec, kind: str, document: Any) -> None:
    with contextlib.suppress(*_ERRORS):
        _write(_path(_store_name(spec), kind), document)


def load_of_store(spec: StoreSpec, kind: str) -> Any:
    try:
        return json.loads(_path(_store_name(spec), kind).read_bytes())
    except _ERRORS:
        return None


def _write(path: Path, document: Any) -> None:
    make_folder(path.parent, 0o700)
    temporary = path.with_name(f"{path.name}.{secrets.token_hex(4)}")
    try:
        with open_file(temporary, "xb", 0o600) as file:
            file.write(json.dumps(document).encode())
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def _database_name(url: str) -> str:
    identity = DatabaseChoice(url).identity
    return f"{identity.server}/{identity.name}"


def _store_name(spec: StoreSpec) -> str:
    """Buckets of one name on two servers are two stores."""
    if spec.bucket is not None:
        return f"{spec.bucket.endpoint or ''} {spec.bucket.url}"
    assert spec.local is not None
    return os.path.realpath(Path(spec.local.path, spec.local.prefix))


def _path(name: str, kind: str) -> Path:
    project = Project.find()
    folder = project.root / PRIVATE_FOLDER
    if not (project.is_initialized and folder.is_dir()):
        folder = state_folder()
    digest = hashlib.sha256(os.fsencode(name)).hexdigest()
    return folder / f"last-{kind}-{digest[:16]}.json"
