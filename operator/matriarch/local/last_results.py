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
from matriarch.settings.home import PRIVATE_FOLDER
from matriarch.settings.project import DatabaseChoice, Project

_ERRORS = (OSError, RuntimeError, ValueError, MatriarchError)


def state_folder() -> Path:
    """Raises RuntimeError if the user has no home directory, as many system users do. Root must not create it."""
    if configured := os.environ.get("XDG_STATE_HOME"):
        return Path(configured) / "matriarch"
    if not Path.home().is_dir():
        raise RuntimeError(f"the home directory {Path.home()} does not exist")
    return Path.home() / ".local/state/matriarch"


def save(url: str, kind: str, document: Any) -> None:
    with contextlib.suppress(*_ERRORS):
        path = _path(url, kind)
        make_folder(path.parent, 0o700)
        temporary = path.with_name(f"{path.name}.{secrets.token_hex(4)}")
        try:
            with open_file(temporary, "xb", 0o600) as file:
                file.write(json.dumps(document).encode())
            temporary.replace(path)
        finally:
            temporary.unlink(missing_ok=True)


def load(url: str, kind: str) -> Any:
    """Return the saved document, or None."""
    try:
        return json.loads(_path(url, kind).read_bytes())
    except _ERRORS:
        return None


def _path(url: str, kind: str) -> Path:
    project = Project.find()
    folder = project.root / PRIVATE_FOLDER
    if not (project.is_initialized and folder.is_dir()):
        folder = state_folder()
    identity = DatabaseChoice(url).identity
    digest = hashlib.sha256(os.fsencode(f"{identity.server}/{identity.name}")).hexdigest()
    return folder / f"last-{kind}-{digest[:16]}.json"
