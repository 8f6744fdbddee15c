"""Decide what a change of the write Service's EndpointSlice means for a pooler. Pure."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class WriteEndpoint:
    """The instance that the slice names, and the epoch of the primary that wrote it. The default is an empty slice."""

    instance: str = ""
    address: str = ""
    epoch: int = 0


def is_replaced(instance: str, address: str, *, before: WriteEndpoint, after: WriteEndpoint) -> bool:
    """Return whether clients must leave the running primary `instance` at `address`, now that the slice has changed."""
    if after.address == address:
        return False  # The event is late, or a switchover was cancelled.
    # Only the primary itself names another instance within its epoch, ahead of a switchover. Its shutdown will end the
    # remaining sessions. If it hangs instead, its successor writes a new epoch.
    is_switchover_target = after.epoch == before.epoch and after.instance not in ("", instance)
    return not is_switchover_target
