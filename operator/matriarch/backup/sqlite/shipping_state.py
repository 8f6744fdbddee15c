"""Pass the state of a SQLite cluster's shipping from its sidecar to the container that reports it."""

from __future__ import annotations

import json
from pathlib import Path

from matriarch.common.jsonclass import decode, encode
from matriarch.decide.sqlite.litestream import ShippingState

STATE_FILE = "state.json"
MAX_ERROR_LENGTH = 500  # characters


def write_state(folder: Path, state: ShippingState) -> None:
    partial = folder / f"{STATE_FILE}.partial"
    partial.write_text(json.dumps(encode(state)))
    partial.replace(folder / STATE_FILE)


def read_state(folder: Path) -> ShippingState:
    """Return the state that the sidecar last wrote to its folder."""
    try:
        return decode(ShippingState, json.loads((folder / STATE_FILE).read_text()))
    except FileNotFoundError:
        return ShippingState()
