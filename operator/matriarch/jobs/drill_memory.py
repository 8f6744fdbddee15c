"""Fail a drill that needed more memory than a Restore's Jobs would get.

A drill's container also holds a database server, and users can enlarge it, so its own limit proves nothing. The limit
of a Restore is in the environment and not in the task, because an older image rejects unknown fields.
"""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

ENVIRONMENT = "MATRIARCH_RESTORE_MEMORY"  # bytes


def require_restore_fits() -> None:
    """Raise Refused (OutOfMemory) if this process has at any time used more than the limit."""
    limit = int(os.environ.get(ENVIRONMENT) or 0)
    if not limit or sys.platform != "linux":
        return
    kibibytes = dict(re.findall(r"(\w+):\s+(\d+) kB", Path("/proc/self/status").read_text()))
    # The kernel can evict the pages of mapped files. Sandboxed runtimes may not report either value.
    peak = (int(kibibytes.get("VmHWM", 0)) - int(kibibytes.get("RssFile", 0))) << 10
    if peak > limit:
        raise Refused(
            f"The backup is good, but restoring it took {peak >> 20} MiB, and a Restore's Jobs are limited to "
            f"{limit >> 20} MiB. Set a larger spec.backup.jobMemory in the DatabaseCluster.",
            reason=Reason.OUT_OF_MEMORY,
        )
