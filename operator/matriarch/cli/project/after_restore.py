"""After a restore or a move, let the project's backups continue, and tell the user what is left to do."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from matriarch.cli import terminal
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.common import console
from matriarch.common.errors import MatriarchError, Refused
from matriarch.local.ownership.handover import hand_over
from matriarch.local.restore import rollback
from matriarch.local.restore.request import Request
from matriarch.repository.manifest import Manifest
from matriarch.settings.home_files import update_home
from matriarch.settings.project import DatabaseChoice, Project
from matriarch.settings.stores import choose_stores


@contextmanager
def protecting(request: Request, restored: Manifest, options: StoreOptions) -> Iterator[None]:
    """Surround a restore. Afterwards, the project's backups continue from the restored state."""
    own = None if request.is_latest and options.store is None else _project_stores(request.url, options)
    if own is not None and not rollback.is_rollback(own, request, StoreAccess(options).specs):
        own = None
    stores = own.run(rollback.stores_to_update(own, request), "Checking the stores") if own else []
    yield
    if request.is_project:
        continue_backups(request.url, restored, options.endpoint)
    if own is not None:
        interrupted = "the data is in place, but not backed up; run `matriarch backup`"
        for message in own.run(rollback.back_up_restored(own, request, restored, stores), interrupted=interrupted):
            own.note(message)


def _project_stores(url: str, options: StoreOptions) -> StoreAccess | None:
    """Return None unless `url` is the project's database.

    The next backup follows the settings. The options may name an earlier key, or accept an unencrypted backup.
    """
    with suppress(Refused):  # The restore may have been given all that it needs, without these settings.
        project = Project.find()
        database = project.database(None, quiet=True) if project.has_store else None
        if database is not None and database.identity == DatabaseChoice(url).identity:
            given = options if options.store is None else StoreOptions()
            own = StoreAccess(StoreOptions(endpoint=given.endpoint))
            return own if own.keys else StoreAccess(StoreOptions(endpoint=given.endpoint, key_file=given.key_file))
    return None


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
