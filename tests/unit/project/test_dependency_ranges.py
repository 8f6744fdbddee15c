"""The wheel must install on a Python, and beside libraries, that are newer than this release."""

import tomllib
from itertools import chain, pairwise

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.version import Version

from dev.host import PROJECT

TEXT = (PROJECT / "pyproject.toml").read_text()
METADATA = tomllib.loads(TEXT)["project"]


def excludes_next_minor_release(requirement):
    specifiers = Requirement(requirement).specifier
    floors = [
        Version(specifier.version.removesuffix(".*"))
        for specifier in specifiers
        if specifier.operator not in ("<", "<=", "!=")
    ]
    return any(f"{floor.major}.{floor.minor + 1}" not in specifiers for floor in floors)


def test_python_has_no_upper_bound():
    assert [specifier.operator for specifier in SpecifierSet(METADATA["requires-python"])] == [">="]


@pytest.mark.parametrize(
    ("requirement", "expected"),
    [("a==1.2", True), ("a==1.2.*", True), ("a~=1.2.0", True), ("a>=0.2,<0.3", True), ("a>=1.2,<2", False)],
)
def test_narrow_requirements_are_recognized(requirement, expected):
    assert excludes_next_minor_release(requirement) == expected


def test_each_narrow_requirement_has_its_own_line_below_a_comment():
    lines = [line.strip() for line in TEXT.splitlines()]
    explained = {line for previous, line in pairwise(lines) if previous.startswith("#")}
    requirements = chain(METADATA["dependencies"], *METADATA["optional-dependencies"].values())
    narrow = filter(excludes_next_minor_release, requirements)
    assert [requirement for requirement in narrow if f'"{requirement}",' not in explained] == []
