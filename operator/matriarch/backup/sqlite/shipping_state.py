"""Pass the state of a SQLite cluster's shipping from its sidecar to the container that reports it."""

from __future__ import annotations

import json
from pathlib import Path

import msgspec

from matriarch.decide.sqlite.shipping import ShippingState

STATE_FILE = "state.json"
MAX_ERROR_LENGTH = 500  # characters


def write_state(folder: Path, state: ShippingState) -> None:
    partial = folder / f"{STATE_FILE}.partial"
    partial.write_text(json.dumps(msgspec.to_builtins(state)))
    partial.replace(folder / STATE_FILE)


def read_state(folder: Path) -> ShippingState:
    """Return the state that the sidecar last wrote to its folder."""
    try:
        return msgspec.json.decode((folder / STATE_FILE).read_text(), type=ShippingState)
    except FileNotFoundError:
        return ShippingState()
