"""Keep a cluster whose image is too old (`decide/releases.py`) on that image, until the previous release's is chosen.

Agents that are two releases apart have never been tested together. So the release of the desired image must be known
before any instance runs it, and until then a lost Pod is recreated with the old image. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable

from matriarch.decide.cluster.facts import ClusterSnapshot, Instance, NextImage
from matriarch.decide.cluster.rollout import needs_replacement
from matriarch.decide.conditions import Condition
from matriarch.decide.releases import IMAGE_SUPPORTED, IMAGE_TOO_OLD, PREVIOUS, is_too_old
from matriarch.decide.verdict import Verdict


def too_old(instances: Iterable[Instance]) -> list[Instance]:
    return [i for i in instances if i.agent is not None and is_too_old(i.agent.release)]


def allowed_image(instances: Iterable[Instance], next_image: NextImage) -> str:
    """Return the image with which the cluster's Pods are created."""
    old_images = [i.pod.image for i in too_old(instances) if i.pod is not None]
    return old_images[0] if old_images and next_image.release != PREVIOUS else next_image.name


def holds_rollout(facts: ClusterSnapshot) -> bool:
    """Return whether restarts and volume replacements wait for another image. Repairs do not wait."""
    if not too_old(facts.instances) or _is_way_out(facts.next_image):
        return False
    return not any(needs_replacement(facts, instance) for instance in facts.instances)


def _is_way_out(next_image: NextImage | None) -> bool:
    return next_image is not None and next_image.release == PREVIOUS


def pending_check(facts: ClusterSnapshot) -> Verdict | None:
    """Return a verdict while it is unknown whether a rolling update will follow."""
    image = facts.next_image
    if image is None or image.release is not None:
        return None
    return Verdict.working("RollingUpdate", f"Reading which release {image.name} has. {image.problem}".strip())


def condition(facts: ClusterSnapshot) -> Condition | None:
    old = too_old(facts.instances)
    if not old:
        return None
    image = facts.next_image
    message = (
        f"The image of {', '.join(i.name for i in old)} is from before Matriarch {PREVIOUS}. The cluster keeps running "
        "and failing over, but starts no restart, in-place Restore, undo, Migration or major upgrade."
    )
    if _is_way_out(image):
        message += f" That ends with the rolling update to {PREVIOUS}."
    else:
        message += (
            f" Set spec.image to an image of Matriarch {PREVIOUS}. Once all instances run that, remove the field or "
            "name a current image."
        )
    if image is not None and image.release is not None and image.release > PREVIOUS:
        message += f" It cannot go directly to {image.name}, which has {image.release}."
    return Condition(IMAGE_SUPPORTED, "False", IMAGE_TOO_OLD, message)
