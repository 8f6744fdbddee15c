"""After a restore or a move, tell the user whether the project's backups continue."""

from __future__ import annotations

from matriarch.cli import terminal
from matriarch.common import console
from matriarch.common.errors import MatriarchError
from matriarch.local.ownership.handover import hand_over
from matriarch.repository.manifest import Manifest
from matriarch.settings.home_files import update_home
from matriarch.settings.project import Project
from matriarch.settings.stores import choose_stores


def continue_backups(url: str, restored: Manifest | None = None, endpoint: str | None = None) -> None:
    """Hand the project's stores over to the database at `url`, and print what is left to do."""
    project = Project.find()
    try:
        specs = choose_stores(project, None, endpoint) if project.has_store else ()
    except MatriarchError as error:
        console.warn(f"The next backup will fail. {error}")
        return
    update_home(project, is_store=False)
    work = hand_over(project, specs, url, restored)
    interrupted = "the data is in place; `matriarch status` shows whether backups continue"
    for message in terminal.run(work, line=lambda: "Checking the stores", interrupted=interrupted):
        console.note(console.printable(message))
