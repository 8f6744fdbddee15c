"""The help shows one spelling for each thing."""

from __future__ import annotations

import re

import pytest

from tests.unit.cli.command_tree import COMMANDS, run


def listed(path: str) -> list[str]:
    return re.findall(r"^  (?:-\w, )?(--[\w-]+(?:, --[\w-]+)*)", run(f"{path} -h").stdout, re.MULTILINE)


@pytest.mark.parametrize("path", ["", "restore", "migrate", "migrate deploy"])
def test_help_is_also_a_command(path: str) -> None:
    result = run(f"help {path} --url")
    assert (result.exit_code, result.stdout) == (0, run(f"{path} --help").stdout)


def test_every_option_has_one_long_name() -> None:
    for path, command in COMMANDS.items():
        for option in command.params:
            assert sum(flag.startswith("--") for flag in option.opts) <= 1, (path, option.opts)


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
