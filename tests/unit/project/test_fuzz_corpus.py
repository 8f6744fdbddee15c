"""Replay the fuzz corpus: inputs that once reached new code or broke a property must satisfy every property."""

from __future__ import annotations

import random

import pytest

from tests.fuzz.edits import edited
from tests.fuzz.run import CORPUS
from tests.fuzz.targets import TARGETS, sample_stores

REPLAYED = 60  # inputs per target, sampled in each run; past failures are always replayed too


@pytest.mark.parametrize("name", sorted(TARGETS))
def test_every_input_keeps_the_property(name: str) -> None:
    target = TARGETS[name]
    sample_stores()  # take the memory baseline
    folder = CORPUS / name
    kept = sorted(folder.iterdir()) if folder.exists() else []
    found = [p for p in kept if p.name.startswith("found-")]
    others = [p for p in kept if p not in found]
    for path in (*found, *random.sample(others, min(REPLAYED, len(others)))):
        target.run(path.read_bytes())
    seeds = list(target.seeds())
    for seed in random.sample(seeds, min(10, len(seeds))):
        target.run(seed)


def test_unedited_seeds_are_valid_data() -> None:
    """A property would hold trivially if every input were rejected unread."""
    TARGETS["restore"].run(b"\0")  # no edit: restores, and compares
    assert edited(sample_stores().sealed, b"") == sample_stores().sealed
    changed = edited(sample_stores().sealed, b"\0\0\0\0\0\0\1")
    assert sum(changed[k] != sample_stores().sealed[k] for k in changed) == 1


def test_every_target_has_a_corpus() -> None:
    assert {p.name for p in CORPUS.iterdir()} >= set(TARGETS)
