"""Decide the size of the volumes that receive a cluster's data. Pure.

`spec.storage.size` is only where an autoscaled cluster began. Restores, rebuilds, drills and dry runs therefore ask
this module, and never read that field.
"""

from __future__ import annotations

import math

from matriarch.common.units import quantity
from matriarch.decide.cluster.volume_growth import size_text
from matriarch.decide.objects import Manifest, status_of
from matriarch.decide.verdict import Verdict

INITIAL_SIZE = "matriarch.dev/initial-volume-bytes"
"""On a cluster that waits for restored data. Its spec is in Git, so the size that the data needs is recorded here."""
PHYSICAL_SPACE_FACTOR = 2
LOGICAL_SPACE_FACTOR = 4
"""The space for a restore, as a multiple of the backup's size. WAL adds to the files, and SQL also builds indexes."""

_MIB = 1 << 20
_GIB = 1 << 30


def reached_size(cluster: Manifest) -> str:
    """Return the size that the cluster's volumes have, or are about to get."""
    spec = cluster["spec"]
    status = status_of(cluster)
    sizes = [spec["storage"]["size"], status.get("volumeSize")]
    if _max_size(spec) is not None:
        sizes.append((status.get("autoscaling") or {}).get("volumeSize"))
        initial = (cluster["metadata"].get("annotations") or {}).get(INITIAL_SIZE, "")
        if initial.isdecimal() and not status.get("volumeSize"):
            sizes.append(size_text(min(int(initial), largest_bytes(spec))))
    return max((str(size) for size in sizes if size), key=quantity)


def largest_bytes(spec: Manifest) -> int:
    """Return the size that the spec allows its volumes to reach."""
    return int(max(quantity(str(spec["storage"]["size"])), quantity(_max_size(spec) or "0")))


def restored_volume_size(spec: Manifest, source: Manifest | None, backup_bytes: int, *, physical: bool) -> str:
    """Return the volume size for a cluster with `spec` that is filled from a backup of the cluster `source`."""
    size = str(spec["storage"]["size"])
    if source is not None and status_of(source).get("volumeSize"):
        size = max(size, reached_size(source), key=quantity)
        if backup_bytes <= quantity(size):
            return size  # These volumes also hold what was written after the backup.

    # No autoscaler runs during a restore, and the growth since the backup is unknown, so the estimate is generous.
    needed = backup_bytes * (PHYSICAL_SPACE_FACTOR if physical else LOGICAL_SPACE_FACTOR)
    if needed <= quantity(size):
        return size
    grown = min(math.ceil(needed / _GIB) * _GIB, largest_bytes(spec))
    return max(size, size_text(grown) or size, key=quantity)


def doubled_size(cluster: Manifest) -> str | None:
    """Return the size for another restore after the volume has filled, or None if the spec allows no larger one."""
    present = int(quantity(reached_size(cluster)))
    doubled = min(2 * present, largest_bytes(cluster["spec"]))
    return size_text(doubled) if doubled > present else None


def initial_size_note(spec: Manifest, size: str) -> dict[str, str]:
    """Return the annotations with which a cluster that has no volumes yet gets them at `size`, if its spec allows."""
    must_grow = quantity(str(size)) > quantity(str(spec["storage"]["size"]))
    return {INITIAL_SIZE: str(int(quantity(str(size))))} if must_grow and _max_size(spec) is not None else {}


def check_volume_size(size: str, file_bytes: int) -> Verdict | None:
    """Return why the files of a physical backup cannot be restored into a new cluster with volumes of `size`."""
    if file_bytes <= quantity(size):
        return None
    message = (
        f"The backup's files take {math.ceil(file_bytes / _MIB)} MiB and do not fit on volumes of {size}: set the "
        "Restore's target.overrides.storage.size to at least that, plus space for WAL."
    )
    return Verdict.stalled("TargetTooSmall", message)


def _max_size(spec: Manifest) -> str | None:
    storage = (spec.get("autoscaling") or {}).get("storage")
    return str(storage["maxSize"]) if storage else None
