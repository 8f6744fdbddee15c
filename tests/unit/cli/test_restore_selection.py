"""`matriarch restore NAME` with --table or --database never asks for more than the user selected."""

from __future__ import annotations

import pytest
from typer.testing import CliRunner

from matriarch.cli.main import build_app
from matriarch.cli.terminal import Exit
from tests.unit.cli.support import Kubernetes, kubernetes

__all__ = ["kubernetes"]


def restore(options: str) -> int:
    return (
        CliRunner().invoke(build_app(), ["restore", "orders", "--backup", "good", "--yes", *options.split()]).exit_code
    )


def test_the_selection_reaches_the_resource(kubernetes: Kubernetes) -> None:
    assert restore("--table a --table b --into-schema old") == restore("--database shop --in-place") == Exit.OK
    tables, database = (created["spec"] for created in kubernetes.made)
    assert (tables["tables"], "inPlace" in tables) == ({"names": ["a", "b"], "intoSchema": "old"}, False)
    assert (database["database"], database["inPlace"]) == ("shop", {"confirm": "orders/shop"})


@pytest.mark.parametrize(
    "options", ["--table a", "--into-schema old", "--table a --into-schema old", "-d a -d b", "--database="]
)
def test_an_unclear_selection_replaces_nothing(kubernetes: Kubernetes, options: str) -> None:
    assert (restore(f"--in-place {options}"), kubernetes.made) == (Exit.USAGE, [])
