"""tests/requirements.md names tests that exist, and the repository has the required layout and libraries."""

from __future__ import annotations

import re
import tomllib

from dev.host import PROJECT

ROWS_PER_GROUP = {"A": 5, "B": 5, "C": 7, "D": 6, "E": 3, "F": 3, "G": 5, "H": 3, "I": 5, "J": 7}
REQUIREMENT_ROW = re.compile(r"^\| ([A-J]\d) \|(.*)$", re.MULTILINE)
CITED_TEST = re.compile(r"`([^`]+)::([^`]+)`")


def test_every_requirement_names_tests_that_exist() -> None:
    rows = dict(REQUIREMENT_ROW.findall((PROJECT / "tests" / "requirements.md").read_text()))
    assert list(rows) == [f"{group}{n + 1}" for group, count in ROWS_PER_GROUP.items() for n in range(count)]
    for row, text in rows.items():
        tests = CITED_TEST.findall(text)
        assert tests, row
        for path, name in tests:
            assert f"def {name}(" in (PROJECT / path).read_text(), f"{row}: {path} has no {name}"


def test_the_top_level_has_the_required_entries() -> None:
    required = {"pyproject.toml", "operator", "crds", "helm", "manifests", "tests", "kind-config.yaml", "README.md"}
    assert required <= {path.name for path in PROJECT.iterdir()}


def test_the_chosen_libraries_are_dependencies() -> None:
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    declared = {
        re.split(r"[^\w-]", line)[0] for line in (*project["dependencies"], *extras["operator"], *extras["dev"])
    }
    assert declared >= {
        "kopf",
        "kubernetes",
        "asyncpg",
        "boto3",
        "google-cloud-storage",
        "cryptography",
        "pydantic",
        "pytest",
        "pytest-asyncio",
    }
