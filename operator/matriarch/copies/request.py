"""What both engines need for a copy, and their common refusals."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.copies.script import ScrubScript
from matriarch.copies.verification.verdict import ScrubCheck, ScrubPolicy
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.stores.base import Store

NOT_COPIED = "which `matriarch copy` did not create"
WAS_SCRUBBED = "is a scrubbed copy, and without --scrub it gets the real data"


@dataclass(frozen=True, slots=True, kw_only=True)
class CopyRequest:
    store: Store
    backup: OpenedManifest
    scrub: ScrubScript | None
    scrub_policy: ScrubPolicy
    confirmed: bool  # The user agreed to replace data that is not an earlier copy.
    tracker: ProgressTracker
    stop: StopFlag


@dataclass(slots=True)
class CopyOutcome:
    tables: int | None = None  # None in a dry run
    rows: int | None = None  # before the scrub
    scrub_check: ScrubCheck | None = None


class NeedsConfirmation(Refused):
    """Replacing the destination would lose or expose data. The message is the question to ask."""

    def __init__(self, problem: str) -> None:
        super().__init__(f"{problem}. Replace it?", reason=Reason.TARGET_NOT_EMPTY)


def source_error(destination: str) -> Refused:
    return Refused(
        f"{destination} is the source of this copy, so it is never replaced. Name another database in --to.",
        reason=Reason.BAD_SPEC,
    )
