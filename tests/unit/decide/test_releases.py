"""Which agents are too old, and what their clusters refuse."""

from __future__ import annotations

import pytest

from matriarch import __version__
from matriarch.decide.releases import PREVIOUS, Release, agent_release, inherited_image_refusal, is_too_old
from tests.compat.release import LATEST


def test_the_previous_release_is_the_one_that_the_upgrade_is_tested_from() -> None:
    assert Release.parse(LATEST.name) == PREVIOUS < Release.parse(__version__)


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        ({"release": __version__}, False),
        ({"release": "0.10.0"}, False),
        ({"release": "1.0.0rc1"}, False),
        ({"connection_backups": False}, False),
        ({"role": "primary"}, True),
    ],
)
def test_only_agents_before_the_previous_release_are_too_old(status: dict[str, object], expected: bool) -> None:
    assert is_too_old(agent_release(status)) is expected


def test_an_unknown_release_is_never_too_old() -> None:
    assert not is_too_old(None)


@pytest.mark.parametrize(
    ("is_old", "image", "is_refused"), [(True, "running", True), (True, "other", False), (False, "running", False)]
)
def test_a_new_cluster_does_not_inherit_an_old_image(is_old: bool, image: str, is_refused: bool) -> None:
    conditions = [{"type": "ImageSupported", "status": "False", "reason": "ImageTooOld", "message": "Upgrade."}]
    status = {"effective": {"image": "running"}, "conditions": conditions if is_old else []}
    refusal = inherited_image_refusal({"metadata": {"name": "orders"}, "status": status}, image)
    assert (refusal is not None) == is_refused
