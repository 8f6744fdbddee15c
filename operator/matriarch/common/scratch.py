"""Refuse a temporary copy that cannot fit into its scratch space, before any data is downloaded."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.common.volume_usage import file_system_type

FIELD_VARIABLE = "MATRIARCH_SCRATCH_FIELD"  # the field that configures a Job's scratch volume
LIMIT_VARIABLE = "MATRIARCH_SCRATCH_BYTES"  # an emptyDir's size limit, which its file system does not show
_COMPRESSING = ("zfs", "btrfs", "bcachefs")


def require_scratch(folder: Path, min_bytes: int) -> None:
    """Raise Refused (NoRoom) if `min_bytes` do not fit into the existing `folder`."""
    usage = shutil.disk_usage(folder)
    free = min(usage.free, int(os.environ.get(LIMIT_VARIABLE) or usage.free))
    if min_bytes <= free or not usage.total:  # Some network file systems report no size.
        return
    if file_system_type(folder) in _COMPRESSING:
        return
    advice = "Choose a larger directory with --scratch."
    if field := os.environ.get(FIELD_VARIABLE):
        advice = f"Raise {field}.size, or set {field}.storageClassName if the node's disk is too small."
    raise Refused(
        f"The temporary copy needs at least {size(min_bytes)}, but {folder} has {size(free)} free. {advice}",
        reason=Reason.NO_ROOM,
    )
