"""Each reason that a status may show has its row in the reference."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from typing import get_args

import pytest

from dev.host import PROJECT
from matriarch.decide.instance.replica_repair import Fault
from matriarch.decide.operations.states import OperationState

ROOT = PROJECT
PAGE = (ROOT / "docs/reference/conditions.md").read_text()
REASON_ARGUMENT = {"Verdict": 1, "Condition": 2}  # which argument is the reason
WORD = r"[A-Z][A-Za-z]{3,}"


def reasons() -> Iterator[str]:
    """Yield the reasons written where a verdict or condition is created. Other code only passes them on."""
    for folder in ("decide", "controller"):
        for file in (ROOT / "operator/matriarch" / folder).rglob("*.py"):
            for node in ast.walk(ast.parse(file.read_text())):
                yield from _reasons_in(node)


def _reasons_in(node: ast.AST) -> Iterator[str]:
    if isinstance(node, ast.Call) and (name := ast.unparse(node.func)):
        at = 0 if name.startswith("Verdict.") else REASON_ARGUMENT.get(name)
        if at is not None and len(node.args) > at and not isinstance(node.args[at], ast.JoinedStr):
            parts = (p.value for p in ast.walk(node.args[at]) if isinstance(p, ast.Constant))
            yield from (str(p) for p in parts if re.fullmatch(WORD, str(p)))
    elif isinstance(node, ast.Tuple) and [type(e) for e in node.elts[:2]] == [ast.Constant] * 2 and len(node.elts) == 3:
        state, reason = (e.value for e in node.elts[:2] if isinstance(e, ast.Constant))
        if state in ("True", "False", "Unknown") and re.fullmatch(WORD, str(reason)) and reason != "False":
            yield str(reason)
    elif isinstance(node, ast.Assign) and ast.unparse(node.targets[0]).startswith(("reason", "(reason")):
        without_keys = re.sub(r"\['\w+'\]", "", ast.unparse(node.value))
        yield from re.findall(f"'({WORD})'", without_keys)


# Reasons of Events. "Invalid" below is the API server's own.
EVENTS = {"SwitchedOver", "SwitchoverAborted", "BackupComplete", "RestoreComplete"}


@pytest.mark.parametrize(
    "reason", sorted({*reasons(), *get_args(Fault), *map(str, OperationState)} - EVENTS - {"Invalid"})
)
def test_reason_is_documented(reason: str) -> None:
    assert f"`{reason}`" in PAGE


def test_search_finds_known_reasons() -> None:
    assert {"QuorumLost", "LeaseRolledBack", "AsyncFailover", "NeverFires"} <= set(reasons())
