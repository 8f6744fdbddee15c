"""Apply a planted bug to the product's source."""

from __future__ import annotations

from pathlib import Path
from types import ModuleType
from typing import Any

from bench.history.mutants import patched_sources
from dev.host import PROJECT

PACKAGE = PROJECT / "operator/matriarch"


def mutated_module(module: ModuleType, mutant: str) -> Any:
    """Return a copy of the module with the mutant's patches."""
    assert module.__file__ is not None
    source = patched_sources(mutant, PACKAGE)[Path(module.__file__).resolve()]
    copy = ModuleType(module.__name__)
    exec(compile(source, module.__file__, "exec"), vars(copy))
    return copy
