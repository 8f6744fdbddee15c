"""Run the shipper beside a SQLite cluster's database, and report how far it has shipped."""

from __future__ import annotations

import logging
import math
import os
import signal
import threading
from pathlib import Path

import msgspec

from matriarch.backup.sqlite.pages.shipper import FINAL_ROUND_SECONDS, STORE_OUTAGE, Destination, Shipper
from matriarch.backup.sqlite.shipping_state import MAX_ERROR_LENGTH, write_state
from matriarch.common.cancellation import StopFlag
from matriarch.common.logs import configure_logging
from matriarch.decide.sqlite.shipping import ShippingState
from matriarch.jobs.shipping_spec import PAGES_RUN_FOLDER, SPEC_VARIABLE, ShippingSpec
from matriarch.jobs.spec import KEY_FOLDER
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.names import timestamp
from matriarch.repository.stores.factory import open_store

log = logging.getLogger(__name__)

POLL_SECONDS = 0.25


def run(spec: ShippingSpec, key_folder: Path, run_folder: Path, ending: threading.Event) -> None:
    """Ship until `ending` is set, and then once more."""
    stop = StopFlag()

    def connect() -> Destination:
        """The kubelet updates the mounted key and credentials when their Secrets change."""
        key = Kek.read(key_folder / spec.key) if spec.key is not None else None
        return Destination(open_store(spec.store, stop, outage=STORE_OUTAGE), key)

    shipper = Shipper(Path(spec.database), connect, spec.sync_interval_milliseconds / 1000, stop)
    thread = threading.Thread(target=shipper.run, daemon=True)
    thread.start()
    reported = None
    while not ending.wait(POLL_SECONDS):
        if (state := _describe(shipper)) != reported:
            if state.error is not None and (reported is None or reported.error is None):
                log.error("shipping failed: %s", state.error)
            write_state(run_folder, state)
            reported = state
    shipper.finish()
    thread.join(FINAL_ROUND_SECONDS)
    stop.set()
    thread.join(FINAL_ROUND_SECONDS)


def _describe(shipper: Shipper) -> ShippingState:
    state = shipper.state
    return ShippingState(
        shipped_until=timestamp(state.recovery_point) if state.recovery_point else None,
        error=state.failure.message[:MAX_ERROR_LENGTH] if state.failure else None,
        needs_backup=shipper.needs_base and not shipper.has_chain,
        scan_interval_seconds=math.ceil(shipper.effective_interval) if shipper.has_chain else 0,
    )


def main() -> None:
    configure_logging()
    ending = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: ending.set())
    spec = msgspec.json.decode(os.environ[SPEC_VARIABLE], type=ShippingSpec)
    run(spec, Path(KEY_FOLDER), Path(PAGES_RUN_FOLDER), ending)
