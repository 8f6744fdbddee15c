"""The deliberate bugs of the fault tests still apply to the sources, and are no part of the product."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from bench.history import directed
from bench.history.mutants import MUTANTS, patched_sources
from dev.host import PROJECT, DevError
from matriarch.agent.election import ballots
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.mutants import PACKAGE, mutated_module


@pytest.mark.parametrize("mutant", MUTANTS)
def test_every_patch_applies_once_and_compiles(mutant: str) -> None:
    patched = patched_sources(mutant, PACKAGE)
    assert patched
    for path, text in patched.items():
        assert text != path.read_text(encoding="utf-8")
        compile(text, path, "exec")


@pytest.mark.parametrize("copies", [0, 2])
def test_a_missing_or_ambiguous_snippet_is_an_error(tmp_path: Path, copies: int) -> None:
    (tmp_path / "module.py").write_text(MUTANTS["lsn-only"][0].original * copies)
    with pytest.raises(DevError, match=f"{copies} times"):
        patched_sources("lsn-only", tmp_path)


def test_every_mutant_has_a_fault_schedule() -> None:
    assert set(MUTANTS) == set(directed.BY_MUTANT) - {"async"}


def test_shipped_files_do_not_mention_mutants() -> None:
    folders = ("operator", "helm", "manifests", "images", "crds")
    shipped = [p for folder in folders for p in (PROJECT / folder).rglob("*") if "__pycache__" not in p.parts]
    assert not [p for p in shipped if p.is_file() and "mutant" in p.read_text(errors="replace").lower()]


def test_choice_by_lsn_only_takes_the_longer_dead_branch() -> None:
    a = Member("a", "1")
    b = Member("b", "1")
    instance: Any = SimpleNamespace(config=None)
    positions = {a: WalPosition(1, 900), b: WalPosition(2, 500)}
    assert ballots.choose_winner(instance, positions) == b
    assert mutated_module(ballots, "lsn-only").choose_winner(instance, positions) == a
