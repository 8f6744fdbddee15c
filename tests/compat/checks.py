"""Checks that the tests of several kinds of stored data share."""

from __future__ import annotations

import sys
from pathlib import Path

from dev.host import PROJECT
from tests.compat.release import V0_3_FIRST, Checkout

DECRYPTOR = "docs/recovery/matriarch-decrypt.py"
MESSAGES = {"because", "warnings", "findings"}  # keys of the JSON output whose content may change


def decrypt(*arguments: object, root: Path = PROJECT) -> str:
    """Run a checkout's standalone decryptor, isolated from the project's package."""
    command = [sys.executable, "-I", str(root / DECRYPTOR), *map(str, arguments)]
    result = Checkout().run(command, {"MATRIARCH_PASSPHRASE": V0_3_FIRST.read("stores")["passphrase"]})
    assert result.returncode == 0, result.stderr
    return result.stdout


def assert_contains(actual: object, expected: object, path: str = "$") -> None:
    """Compare JSON values. Objects may have gained keys."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key, value in expected.items():
            assert key in actual, f"{path}.{key} is missing"
            if key not in MESSAGES:
                assert_contains(actual[key], value, f"{path}.{key}")
    elif isinstance(expected, list) and isinstance(actual, list | tuple):
        assert len(actual) == len(expected), f"{path} is {actual!r}, and was {expected!r}"
        for index, pair in enumerate(zip(actual, expected, strict=True)):
            assert_contains(*pair, f"{path}[{index}]")
    else:
        assert actual == expected, f"{path} is {actual!r}, and was {expected!r}"
