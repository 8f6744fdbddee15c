"""Argo CD's health script over every row of the contract, run by a real Lua."""

from __future__ import annotations

import re
from typing import Any

import pytest
import yaml

from dev.generate.files import KINDS
from dev.host import PROJECT
from tests.support.condition_rows import ROWS, Row, condition_entry

lupa = pytest.importorskip("lupa", reason="lupa has no wheel for Python 3.15")

SCRIPT = (PROJECT / "manifests/argocd/health.lua").read_text(encoding="utf-8")


def health(obj: dict[str, Any], script: str = SCRIPT) -> tuple[str, str]:
    """(status, message) as Argo CD gets them: `obj` is a global, and the script returns a table."""
    lua = lupa.LuaRuntime(unpack_returned_tuples=True, register_eval=False, register_builtins=False)
    lua.globals().obj = lua.table_from(obj, recursive=True)
    result = lua.execute(script)
    return str(result["status"]), str(result["message"])


@pytest.mark.parametrize("row", ROWS, ids=lambda r: r.what)
def test_each_row_of_the_contract(row: Row) -> None:
    assert health(row.object()) == (row.argo, row.message)


def test_condition_of_older_generation_is_ignored() -> None:
    row = next(r for r in ROWS if r.what == "healthy")
    obj = row.object()
    for entry in obj["status"]["conditions"]:
        entry["observedGeneration"] = 1
    assert health(obj)[0] == "Progressing"


def test_conditions_that_need_attention_are_shown() -> None:
    """Every condition type in the reference appears in the health message, or is listed here as silent."""
    text = (PROJECT / "docs/reference/conditions.md").read_text(encoding="utf-8")
    table = text.split("## DatabaseCluster")[1].split("### ")[0]
    types = set(re.findall(r"^\| ([A-Z][A-Za-z]+) \|", table, re.MULTILINE))
    silent = {"Ready", "Stalled", "Advice", "ReplacedDataKept", "Hibernated"}
    assert len(types) > len(silent)
    for name in sorted(types):
        ready = condition_entry("Ready", "True", "AllInstancesReady", "fine")
        results = {
            health(Row("", _status(ready, condition_entry(name, value, "Why", "Look.")), "", "", "").object())
            for value in ("True", "False")
        }
        assert (("Healthy", "fine Look.") in results) is (name not in silent), name


def _status(*conditions: dict[str, Any]) -> dict[str, Any]:
    return {"observedGeneration": 2, "conditions": list(conditions)}


def test_an_object_without_a_status_is_not_healthy() -> None:
    assert health(Row("", None, "", "", "").object())[0] == "Progressing"


def test_the_config_map_holds_the_script_for_every_kind() -> None:
    data = yaml.safe_load((PROJECT / "manifests/argocd/argocd-cm.yaml").read_text(encoding="utf-8"))["data"]
    kinds = {model.about.kind for model in KINDS}
    scripts = {name: text for name, text in data.items() if name.startswith("resource.customizations.health.")}
    assert set(scripts) == {f"resource.customizations.health.matriarch.dev_{kind}" for kind in kinds}
    for row in ROWS:
        assert health(row.object(), scripts[f"resource.customizations.health.matriarch.dev_{row.kind}"])[0] == row.argo
