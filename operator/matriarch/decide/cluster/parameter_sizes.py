"""Find the PostgreSQL parameters that are too large for a cluster's memory limit or its volumes. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from decimal import Decimal

from matriarch.common.errors import MatriarchError
from matriarch.common.units import quantity
from matriarch.postgres.config.catalogue import catalogue

_BUFFER_BYTES = 8192  # the unit of shared_buffers
_MIB = 1 << 20  # the unit of the WAL limits


def oversized_parameters(
    parameters: Mapping[str, str], version: str, *, memory_limit: str | None, volume_size: str
) -> dict[str, str]:
    """Return the name of each such parameter, with a message about the consequence."""
    oversized = {}
    buffer_bytes = _number(parameters, version, "shared_buffers") * _BUFFER_BYTES
    if memory_limit is not None and buffer_bytes >= quantity(memory_limit) * 3 / 4:
        oversized["shared_buffers"] = (
            f"shared_buffers takes most or all of the memory limit of {memory_limit}: PostgreSQL is "
            "OOM-killed when the buffers fill. A quarter of the limit is usual."
        )
    half_volume = quantity(volume_size) / 2
    if not 0 <= _number(parameters, version, "max_slot_wal_keep_size") * _MIB <= half_volume:
        oversized["max_slot_wal_keep_size"] = (
            "max_slot_wal_keep_size allows more than half of the volume: an unavailable replica or a forgotten slot "
            "can fill it, which stops writes."
        )
    if _number(parameters, version, "max_wal_size") * _MIB > half_volume:
        oversized["max_wal_size"] = (
            "max_wal_size allows more than half of the volume: a bulk load can fill it, which stops writes."
        )
    return oversized


def _number(parameters: Mapping[str, str], version: str, name: str) -> Decimal:
    """Return a parameter in its own unit. It is 0 if unset or invalid, which validation reports separately."""
    try:
        return catalogue(version)[name].number(parameters.get(name, "0"))
    except (MatriarchError, ValueError):
        return Decimal(0)
