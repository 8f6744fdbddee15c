"""The payload of a MaintenanceSchedule's Job. Its field names are JSON keys."""

from __future__ import annotations

from matriarch.common.records import Record
from matriarch.decide.maintenance.cleanup import Cleanup

RESULTS_KEY = "job.json"
PROGRESS_KEY = "progress"
"""The keys that the Job writes in the ConfigMap of the run's report. A termination message would be too small."""
CLEANUP_CERTIFICATE = "cleanup.crt"
CLEANUP_KEY = "cleanup.key"
"""The files in the Job's TLS Secret with which a clean-up logs in to bypass row-level security."""


class MaintainTask(Record, kw_only=True):
    tasks: tuple[str, ...]
    deadline: str  # RFC 3339; heavy work stops then
    dry_run: bool = False
    cleanups: tuple[Cleanup, ...] = ()
    batch_size: int = 500
    max_lag_seconds: int = 10
    delayed: tuple[str, ...] = ()  # instances that lag on purpose
    free_bytes: int | None = None  # on the fullest volume, if known
    config_map: str = ""
