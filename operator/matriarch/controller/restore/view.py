"""What one reconcile knows about a Restore."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.api.restore import Restore
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.backup.store_probe import StoreProbe
from matriarch.controller.jobs.status import ABSENT, JobStatus
from matriarch.controller.restore.source import RestoreSourceState
from matriarch.decide.restore.facts import Mode, RestoreFacts, RestoreStep
from matriarch.kube.client import Object


@dataclass(slots=True, kw_only=True)
class RestoreView:
    """`gather.read_restore` creates it, and the readers of the current step add to it."""

    restore: Restore
    resource: Object
    """The unparsed Restore, for owner references, Events and the preconditions of writes."""
    context: BackupContext
    """The target cluster, which may not exist yet."""
    source: RestoreSourceState
    step: RestoreStep | None
    """The first step that is not done."""
    job_name: str
    """The name that the step's Job has or will get."""
    job: JobStatus = ABSENT
    probe: StoreProbe | None = None
    facts: RestoreFacts
    """The input of the plan."""

    @property
    def is_physical(self) -> bool:
        """Whether the backup is physical. Only tables can come from either method."""
        mode = self.facts.mode
        return self.source.physical if mode.is_live else mode in (Mode.RECOVER, Mode.REPLACE)
