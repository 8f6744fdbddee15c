"""Open the stores of a database outside Kubernetes."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import Path

from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.common.folder_owner import make_folder
from matriarch.common.reasons import Reason
from matriarch.local.outcomes import was_directory_used
from matriarch.repository.generations import OpenStore
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.settings.home import PRIVATE_FOLDER
from matriarch.settings.home_files import require_lasting_home, update_home
from matriarch.settings.project import Project, make_private_folder

STORE_OUTAGE = 3.0  # seconds for which a query retries an unavailable store, when waiting would not help
PROBE_SECONDS = 12.0


@dataclass(frozen=True, slots=True)
class _Probe:
    result: Future[None]
    deadline: float


_probes: dict[str, _Probe] = {}  # the last one for each address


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


def probe(store: Store) -> None:
    """Run the store's check. Raises what that raises, or Unavailable if it gives no answer in time.

    A request to a silent store takes minutes, and cannot be interrupted. It is left to a daemon thread, and later
    probes fail at once while that thread still waits.
    """
    _await_probe(store, _start_probe(store))


def probe_all(specs: Sequence[StoreSpec], open_folder: OpenStore) -> dict[StoreSpec, MatriarchError]:
    """Probe the stores side by side, and return the errors of those that failed."""
    errors = {}
    started = {}
    for spec in specs:
        try:
            started[spec] = _start_probe(open_folder(spec))
        except MatriarchError as error:
            errors[spec] = error
    for spec, running in started.items():
        try:
            _await_probe(open_folder(spec), running)
        except MatriarchError as error:
            errors[spec] = error
    return errors


def _start_probe(store: Store) -> _Probe:
    if (earlier := _probes.get(store.address)) is not None and not earlier.result.done():
        return earlier
    started = _Probe(Future(), time.monotonic() + PROBE_SECONDS)
    _probes[store.address] = started

    def check() -> None:
        try:
            store.check()
        except Exception as error:  # noqa: BLE001 - the waiting thread raises it
            started.result.set_exception(error)
        else:
            started.result.set_result(None)

    threading.Thread(target=check, name="probe", daemon=True).start()
    return started


def _await_probe(store: Store, started: _Probe) -> None:
    try:
        started.result.result(max(0.0, started.deadline - time.monotonic()))
    except TimeoutError:
        message = f"{store.address} did not respond within {PROBE_SECONDS:g} s."
        raise Unavailable(message, reason=Reason.STORE_UNAVAILABLE) from None
