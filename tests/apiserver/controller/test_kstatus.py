"""Assess every row of the condition contract with kstatus, the library that Flux and Helm use (dev/go/kstatus)."""

from __future__ import annotations

import json
import subprocess

import pytest

from dev.host import DevError
from dev.toolchain import programs
from tests.support.condition_rows import ROWS, Row


@pytest.fixture(scope="module")
def verdicts() -> dict[str, str]:
    """Map each row's label to the status that kstatus computes."""
    try:
        program = programs.ensure("kstatus")
    except DevError as e:
        pytest.fail(f"no kstatus to ask: {e}", pytrace=False)
    objects = json.dumps([row.object() for row in ROWS])
    result = subprocess.run([program], input=objects, text=True, capture_output=True, check=True)
    return dict(zip((row.what for row in ROWS), (a["status"] for a in json.loads(result.stdout)), strict=True))


@pytest.mark.parametrize("row", ROWS, ids=lambda r: r.what)
def test_kstatus_computes_the_expected_status(verdicts: dict[str, str], row: Row) -> None:
    assert verdicts[row.what] == row.kstatus
