"""Find the folder in which this user keeps records about this machine."""

from __future__ import annotations

import os
from pathlib import Path


def state_folder() -> Path:
    """Raises RuntimeError if the user has no home directory, as many system users do. Root must not create it."""
    if configured := os.environ.get("XDG_STATE_HOME"):
        return Path(configured) / "matriarch"
    if not Path.home().is_dir():
        raise RuntimeError(f"the home directory {Path.home()} does not exist")
    return Path.home() / ".local/state/matriarch"
