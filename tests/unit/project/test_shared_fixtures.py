"""Shared fixtures and helpers are in modules of their own, so that a test file can change without breaking others."""

import re

import pytest

from dev.host import PROJECT

IMPORT = re.compile(r"^ *(?:from (tests[\w.]*) )?import (\([^)]*\)|[^#\n]*)", re.MULTILINE)


def borrowed_names(source: str) -> list[str]:
    """Return what is imported from test files. A test itself may be imported, to repeat it with other fixtures."""
    names = [
        f"{module}.{name}".lstrip(".")
        for module, listed in IMPORT.findall(source)
        for name in re.findall(r"([\w.]+)(?: as \w+)?", listed)
    ]
    return [name for name in names if name.startswith("tests.") and name.count(".test_") == 1]


def test_nothing_imports_a_helper_from_a_test_file():
    files = (file for folder in ("tests", "dev", "bench") for file in (PROJECT / folder).rglob("*.py"))
    assert {str(file): names for file in files if (names := borrowed_names(file.read_text()))} == {}


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("from tests.a.test_b import (\n    ROWS,\n    server as other,\n)", 2),
        ("    from tests.a import test_b", 1),
        ("import tests.a.test_b", 1),
        ("from tests.a.test_b import test_restore", 0),
        ("from tests.a.support import server", 0),
    ],
)
def test_each_form_of_import_is_recognized(source, count):
    assert len(borrowed_names(source)) == count
