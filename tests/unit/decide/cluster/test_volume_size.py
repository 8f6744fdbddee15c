"""Restored data gets the volumes that its source had reached, or those that the backup needs."""

from __future__ import annotations

from typing import Any

import pytest

from matriarch.decide.cluster.volume_size import INITIAL_SIZE, initial_size_note, reached_size, restored_volume_size

MIB = 1 << 20
FIXED = {"storage": {"size": "400Mi"}}
GROWING = {**FIXED, "autoscaling": {"storage": {"maxSize": "3Gi"}}}


def cluster(spec: dict[str, Any], annotations: dict[str, str] | None = None, **status: Any) -> dict[str, Any]:
    return {"metadata": {"annotations": annotations}, "spec": spec, "status": status}


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        (cluster(FIXED), "400Mi"),
        (cluster(FIXED, volumeSize="1Gi"), "1Gi"),  # autoscaling was removed after the growth
        (cluster(GROWING, volumeSize="1Gi", autoscaling={"volumeSize": "2Gi"}), "2Gi"),
        (cluster(FIXED, volumeSize="400Mi", autoscaling={"volumeSize": "2Gi"}), "400Mi"),
        (cluster(GROWING, initial_size_note(GROWING, "2Gi")), "2Gi"),
        (cluster(GROWING, initial_size_note(GROWING, "9Gi")), "3Gi"),
        (cluster(GROWING, initial_size_note(GROWING, "2Gi"), volumeSize="1Gi"), "1Gi"),  # replaced by smaller ones
        (cluster(FIXED, initial_size_note(GROWING, "2Gi")), "400Mi"),
        (cluster(GROWING, {INITIAL_SIZE: "large"}), "400Mi"),
    ],
)
def test_reached_size(source: dict[str, Any], expected: str) -> None:
    assert reached_size(source) == expected


@pytest.mark.parametrize(
    ("spec", "source_size", "backup_mib", "physical", "expected"),
    [
        (GROWING, "1Gi", 900, True, "1Gi"),
        (GROWING, "1Gi", 900, False, "1Gi"),
        (GROWING, "400Mi", 438, True, "1Gi"),  # the source was created again, and has not grown yet
        (GROWING, None, 100, True, "400Mi"),
        (GROWING, None, 350, True, "1Gi"),
        (GROWING, None, 438, False, "2Gi"),
        (GROWING, None, 2500, True, "3Gi"),
        (FIXED, None, 438, True, "400Mi"),
    ],
)
def test_restored_volume_size(
    spec: dict[str, Any], source_size: str | None, backup_mib: int, physical: bool, expected: str
) -> None:
    source = cluster(spec, volumeSize=source_size)
    assert restored_volume_size(spec, source, backup_mib * MIB, physical=physical) == expected
