"""Open the stores of a database outside Kubernetes."""

from __future__ import annotations

import contextlib
from pathlib import Path

from matriarch.common.folder_owner import make_folder
from matriarch.local.outcomes import was_directory_used
from matriarch.repository.spec import StoreSpec
from matriarch.settings.home import PRIVATE_FOLDER
from matriarch.settings.home_files import require_lasting_home, update_home
from matriarch.settings.project import Project, make_private_folder

STORE_OUTAGE = 3.0  # seconds for which a query retries an unavailable store, when waiting would not help


def create_directory(spec: StoreSpec, *, in_empty_parent: bool = True) -> bool:
    """Prepare the project's home and a local store's directory for a backup. Return whether the latter was created.

    A missing parent suggests a typing error or an unmounted volume, and an empty one may be a mount point. The store's
    own check then reports the missing directory. `in_empty_parent` does not apply to a store that has had backups.
    """
    project = Project.find()
    is_in_home = spec.local is not None and Path(spec.local.path).parent == project.home.path
    if is_in_home:
        require_lasting_home(project)
    update_home(project, is_store=is_in_home)
    if spec.local is not None:
        path = Path(spec.local.path)
        with contextlib.suppress(OSError):
            is_private = path.parent.name == PRIVATE_FOLDER.name
            if is_private:
                make_private_folder(path.parent)
            may_be_new = in_empty_parent and (is_private or is_in_home or not was_directory_used(spec.local.path))
            if may_be_new or any(path.parent.iterdir()) or path.parent.is_mount() or path.parent == Path.cwd():
                make_folder(path, 0o700, parents=False, exist_ok=False)
                return True
    return False
