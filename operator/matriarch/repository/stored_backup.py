"""A stored backup and its defects, as `inventory.py` finds them."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from matriarch.decide.backup.failed_checks import Depth, FailedCheck
from matriarch.repository.manifest import Manifest


class DefectKind(StrEnum):
    INCOMPLETE = "Incomplete"
    SUSPECT = "Suspect"
    FAILED_CHECK = "FailedCheck"
    NOT_AUTHENTIC = "NotAuthentic"


@dataclass(frozen=True, slots=True)
class Defect:
    kind: DefectKind
    text: str
    """A clause about the backup, such as "its data is missing"."""
    is_inherited: bool = False
    failure: FailedCheck | None = None


@dataclass(frozen=True, slots=True)
class StoredBackup:
    manifest: Manifest
    defects: tuple[Defect, ...] = ()
    """Its own defects, then those of the backups that it builds on."""
    opens: bool = True
    """Whether the given keys authenticate its whole chain. Lacking the key is not a defect of the backup."""

    @property
    def id(self) -> str:
        return self.manifest.body.id

    @property
    def is_good(self) -> bool:
        return not self.defects

    def is_good_except(self, *tolerated: DefectKind) -> bool:
        return all(defect.kind in tolerated for defect in self.defects)

    def has(self, kind: DefectKind) -> bool:
        return any(defect.kind is kind for defect in self.defects)

    @property
    def failure(self) -> FailedCheck | None:
        """The deepest failed check in its chain."""
        failures = (defect.failure for defect in self.defects if defect.failure is not None)
        return max(failures, key=lambda failure: list(Depth).index(failure.depth), default=None)

    @property
    def problem(self) -> str:
        """A description of the first defect, or "" for a good backup."""
        if not self.defects:
            return ""
        name = self.manifest.body.name
        defect = self.defects[0]
        problem = f"{name} is not good: {defect.text}."
        if defect.failure is None or defect.failure.depth is Depth.READ or defect.is_inherited:
            return problem
        return f"{problem} {defect.failure.advice(name)}"
