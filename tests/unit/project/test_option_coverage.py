"""Every spec field and every flag appears in a test, or is listed in untested_options.txt.

An option counts if one test module uses its name in code, and also names what it belongs to: the kind and the
enclosing field, or the command. A helper that the module imports may name those instead. Comments, docstrings and
recorded files do not count. This finds options that were forgotten; it does not show that a test is good.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import typer
import yaml

from dev.host import PROJECT
from matriarch.cli.main import build_app

KNOWN_GAPS = Path(__file__).with_name("untested_options.txt")
WORD = re.compile(r"[\w-]+")
YAML_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


@dataclass(frozen=True, slots=True)
class Option:
    label: str  # its line in KNOWN_GAPS
    spellings: frozenset[str]
    context: frozenset[str]


@dataclass(frozen=True, slots=True)
class Module:
    words: frozenset[str]  # in strings and the names of keyword arguments
    imports: frozenset[str]


def spec_fields(schema: Mapping[str, Any], kind: str, path: tuple[str, ...] = ()) -> Iterator[Option]:
    for name, child in schema.get("properties", {}).items():
        yield Option(".".join((f"{kind} spec", *path, name)), frozenset({name}), frozenset({kind, *path[-1:]}))
        yield from spec_fields(child, kind, (*path, name))
    for keyword in ("items", "additionalProperties"):
        if isinstance(schema.get(keyword), dict):
            yield from spec_fields(schema[keyword], kind, path)


def flags(command: Any, path: tuple[str, ...] = ()) -> Iterator[Option]:
    for parameter in command.params:
        if parameter.param_type_name == "option":
            label = " ".join(("matriarch", *path, max(parameter.opts, key=len)))
            yield Option(label, frozenset({*parameter.opts, *parameter.secondary_opts}), frozenset(path))
    for name, child in getattr(command, "commands", {}).items():
        yield from flags(child, (*path, name))


def all_options() -> Iterator[Option]:
    for file in (PROJECT / "crds").glob("*.yaml"):
        crd = yaml.load(file.read_text(), YAML_LOADER)["spec"]
        for version in crd["versions"]:
            yield from spec_fields(version["schema"]["openAPIV3Schema"]["properties"]["spec"], crd["names"]["kind"])
    yield from flags(typer.main.get_command(build_app()))


def read_module(source: str) -> Module:
    words = set()
    imports = set()
    docstrings = set()
    for node in ast.walk(ast.parse(source)):  # yields a statement before its value
        match node:
            case ast.Expr(value=ast.Constant()):
                docstrings.add(node.value)
            case ast.Constant(value=str(text)) | ast.keyword(arg=str(text)) if node not in docstrings:
                words.update(WORD.findall(text))
            case ast.ImportFrom(module=str(module)):
                imports.update((module, *(f"{module}.{alias.name}" for alias in node.names)))
    return Module(frozenset(words), frozenset(imports))


def untested(options: list[Option], sources: Mapping[str, str]) -> set[str]:
    """Return the labels of the options that no module uses. `sources` is keyed by dotted module name."""
    modules = {name: read_module(source) for name, source in sources.items()}
    for module in modules.values():
        context = module.words.union(
            (name.rpartition(".")[2] for name in module.imports if name.startswith("matriarch.api.")),
            *(modules[name].words for name in module.imports if name in modules),
        )
        options = [option for option in options if not (option.spellings & module.words and option.context <= context)]
    return {option.label for option in options}


@pytest.fixture(scope="module")
def gaps() -> set[str]:
    sources = {
        ".".join(file.relative_to(PROJECT).with_suffix("").parts): file.read_text()
        for file in (PROJECT / "tests").rglob("*.py")
        if not file.samefile(__file__)
    }
    return untested(list(all_options()), sources)


@pytest.fixture(scope="module")
def known_gaps() -> set[str]:
    return {line for line in KNOWN_GAPS.read_text().splitlines() if line and not line.startswith("#")}


def test_every_option_appears_in_a_test(gaps, known_gaps):
    new = sorted(gaps - known_gaps)
    assert not new, "No test uses these options. Add a test for each:\n" + "\n".join(new)


def test_no_known_gap_is_stale(gaps, known_gaps):
    stale = sorted(known_gaps - gaps)
    assert not stale, f"These options are tested or gone. Remove them from {KNOWN_GAPS.name}:\n" + "\n".join(stale)


@pytest.mark.parametrize(
    ("source", "counts"),
    [
        ("run('prune', '--keep', '3')", True),
        ("run(f'prune --keep={count}')", True),
        ("run('prune', '-k', '3')", True),
        ("from tests.helper import prune; prune('--keep')", True),
        ("run('backup', '--keep')", False),
        ("run('prune', '--keep-daily')", False),
        ("run('prune')  # --keep", False),
        ("def test():\n '''prune --keep'''", False),
    ],
)
def test_a_flag_counts_only_in_code_and_with_its_command(source, counts):
    flag = Option("prune --keep", frozenset({"--keep", "-k"}), frozenset({"prune"}))
    found = untested([flag], {"tests.test_it": source, "tests.helper": "COMMAND = 'prune'"})
    assert found == (set() if counts else {flag.label})


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("create('Plan', rules=[{'days': 3}])", set()),
        ("create('Plan', rules=[])", {"Plan spec.rules.days"}),
        ("create('Plan', days=3)", {"Plan spec.rules", "Plan spec.rules.days"}),
        ("create('Other', rules=[{'days': 3}])", {"Plan spec.rules", "Plan spec.rules.days"}),
    ],
)
def test_a_field_counts_only_with_its_kind_and_its_parent(source, expected):
    schema = {"properties": {"rules": {"items": {"properties": {"days": {}}}}}}
    assert untested(list(spec_fields(schema, "Plan")), {"tests.test_it": source}) == expected
