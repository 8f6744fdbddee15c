"""The help shows one spelling for each thing, and released spellings still work."""

from __future__ import annotations

import re

import pytest

from tests.unit.cli.command_tree import COMMANDS, FLAGS, run


def listed(path: str) -> list[str]:
    return re.findall(r"^  (?:-\w, )?(--[\w-]+(?:, --[\w-]+)*)", run(f"{path} -h").stdout, re.MULTILINE)


@pytest.mark.parametrize("path", ["", "restore", "migrate", "migrate deploy"])
def test_help_is_also_a_command(path: str) -> None:
    result = run(f"help {path} --url")
    assert (result.exit_code, result.stdout) == (0, run(f"{path} --help").stdout)


@pytest.mark.parametrize(
    ("path", "spelling", "released"),
    [
        ("verify", "--url", "--against"),
        ("move", "--url", "--from"),
        ("topology export", "--url", "--from"),
        ("restore", "--backup", "--from"),
        ("recover", "--backup", "--from"),
        ("topology plan", "--backup", "--from"),
        ("restore", "--scratch", "--folder"),
        ("drill", "--scratch", "--folder"),
        ("import-settings", "--dry-run", "--print"),
        ("keys rotate", "--dry-run", "--retire"),
    ],
)
def test_a_released_spelling_is_a_hidden_alias(path: str, spelling: str, released: str) -> None:
    assert spelling in listed(path)
    assert released in FLAGS[path] - set(listed(path))
    assert released not in COMMANDS[path].help


def test_the_common_options_come_first() -> None:
    assert listed("restore")[:7] == [
        "--backup",
        "--target-time",
        "--to",
        "--in-place",
        "--database",
        "--dry-run",
        "--yes",
    ]
