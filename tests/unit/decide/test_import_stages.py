"""Which step an Import takes, and which clusters it holds."""

import itertools

import pytest

from matriarch.decide.online_import.holds import hold
from matriarch.decide.online_import.stages import DELETED, ImportFacts, next_step
from matriarch.decide.operations.holder import (
    DECLARATIONS,
    LIVE_RESTORE,
    MAINTENANCE,
    MIGRATION,
    RESTORE,
    SEARCH,
    UPGRADE,
)
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.online_import.model import Phase

STAGES = ("Checked", "Following", "CutOver", "RolledBack", "Finished", DELETED)
REFUSED = Verdict(Readiness.STALLED, "ImportDiffers", "")


@pytest.mark.parametrize(
    ("phase", "stage", "facts", "expected"),
    [
        ("NotStarted", "CutOver", {}, "InvalidStage"),
        ("Following", "Finished", {}, "InvalidStage"),
        ("CutOver", "Following", {"is_retry": True}, "InvalidStage"),
        ("RolledBack", "CutOver", {}, "InvalidStage"),
        ("CuttingOver", "Following", {}, "recover"),
        ("Following", "CutOver", {"refusal": REFUSED, "needs_recovery": True}, "recover"),
        ("Following", "CutOver", {"refusal": REFUSED}, "ImportDiffers"),
        ("CutOver", "CutOver", {"refusal": REFUSED}, "CutOver"),
        ("Following", "Following", {"problems": ("Unverified",)}, "start"),
        ("Following", "CutOver", {"problems": ("ImportSlotLost",), "is_retry": True}, "start"),
        ("Following", DELETED, {"refusal": REFUSED}, "cancel"),
        ("CutOver", DELETED, {}, "finish"),
    ],
)
def test_next_step(phase, stage, facts, expected):
    step = next_step(ImportFacts(stage=stage, phase=phase, **facts))
    assert getattr(step, "reason", step) == expected


def test_only_its_own_stage_causes_a_switch():
    cases = itertools.product(STAGES, Phase, (False, True))
    steps = {(next_step(ImportFacts(stage=stage, phase=phase, is_retry=retry)), stage) for stage, phase, retry in cases}
    switches = {(step, stage) for step, stage in steps if step in ("cutover", "rollback")}
    assert switches == {("cutover", "CutOver"), ("rollback", "RolledBack")}


@pytest.mark.parametrize(
    ("stage", "status", "schema", "rows"),
    [
        ("Checked", {}, ["new"], ["new"]),
        ("Following", {}, ["old", "new"], ["new"]),
        ("CutOver", {"phase": "CuttingOver"}, ["old", "new"], ["old", "new"]),
        ("CutOver", {"phase": "CutOver", "writable": "target"}, ["old", "new"], ["old"]),
        ("Finished", {"phase": "Finished", "writable": "source"}, ["new"], ["new"]),
        ("Finished", {"phase": "Finished"}, [], []),
    ],
)
def test_held_clusters(stage, status, schema, rows):
    spec = {"cluster": "new", "source": {"cluster": "old"}, "stage": stage}
    imports = [{"metadata": {"name": "shop"}, "spec": spec, "status": status}]
    clusters = ("old", "new", "other")
    for kind in (RESTORE, MIGRATION, UPGRADE, DECLARATIONS):
        assert [name for name in clusters if hold(imports, name, kind)] == schema
    for kind in (LIVE_RESTORE, MAINTENANCE, SEARCH):
        assert [name for name in clusters if hold(imports, name, kind)] == rows
