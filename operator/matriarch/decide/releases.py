"""The rule for versions: an operator supports the agents and Job images of its own release and of the one before. Pure.

An older cluster keeps running and failing over, but may lack safeguards that other operations rely on. So it starts
nothing that replaces data, and no rolling update but the one to the previous release (`decide/cluster/old_image.py`).
"""

from __future__ import annotations

from typing import NamedTuple

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.objects import Manifest, condition_of, status_of
from matriarch.decide.verdict import Verdict

IMAGE_SUPPORTED = ConditionType.IMAGE_SUPPORTED
"""The type of the condition. It appears only as False."""
IMAGE_TOO_OLD = "ImageTooOld"


class Release(NamedTuple):
    major: int
    minor: int

    @classmethod
    def parse(cls, version: str) -> Release:
        major, minor = version.split(".")[:2]
        return cls(int(major), int(minor))

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"


PREVIOUS = Release(0, 7)


def agent_release(status: Manifest) -> Release:
    """Return the release of the agent that reported this status. Those before 0.7 all count as 0.6."""
    if "release" in status:
        return Release.parse(status["release"])
    return Release(0, 7) if "connection_backups" in status else Release(0, 6)


def is_too_old(release: Release | None) -> bool:
    """The release is unknown while no agent answers, and for SQLite. That must not hold up a recovery."""
    return release is not None and release < PREVIOUS


def too_old_refusal(cluster: Manifest | None) -> Verdict | None:
    """Return why the cluster's data must not be replaced or migrated, if it reports that its image is too old."""
    if not (condition := condition_of(cluster, IMAGE_SUPPORTED)):
        return None
    return Verdict.stalled(IMAGE_TOO_OLD, condition["message"])


def inherited_image_refusal(source: Manifest, image: str | None) -> Verdict | None:
    """Return why a Restore of the cluster `source` must not give its new cluster this image."""
    running = (status_of(source).get("effective") or {}).get("image")
    if image != running or too_old_refusal(source) is None:
        return None
    message = (
        f"The new cluster would get the image of {source['metadata']['name']}, which is from before Matriarch "
        f"{PREVIOUS}. Create a new Restore with an image of {PREVIOUS} or later in target.overrides.image."
    )
    return Verdict.stalled(IMAGE_TOO_OLD, message)
