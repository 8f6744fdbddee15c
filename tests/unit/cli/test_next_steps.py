"""Every command that a problem prints is one that the program accepts, and addresses the right database."""

from __future__ import annotations

import re
import shlex

import pytest
import typer

from matriarch.cli.main import build_app
from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.health import rules
from matriarch.decide.health.assessment import Addressee, find_problems

REASONS = {"Any", *rules._BACKUP_STEPS, *rules._OTHER_STEPS, *rules._CLUSTER_STEPS_BY_REASON}


def printed_commands(addressee: Addressee) -> list[list[str]]:
    conditions = [
        Condition(kind, rule.fault_status, each, f"{kind} {each}")
        for kind, rule in rules.RULES.items()
        for each in REASONS
    ]
    steps = {problem.next_step for problem in find_problems(conditions, addressee)}
    commands = {command for step in steps for command in re.findall(r"`matriarch ([^`]+)`", step)}
    return [shlex.split(command) for command in sorted(commands)]


def parse(words: list[str]) -> dict[str, object]:
    """Return the values of the arguments and options. Raises for a missing or unknown one."""
    command = typer.main.get_command(build_app())
    while hasattr(command, "get_command"):
        name, *words = words
        command = command.get_command(typer.Context(command), name)
    return command.make_context(name, words).params


def test_a_clusters_commands_name_its_namespace() -> None:
    commands = printed_commands(Addressee(cluster="orders", namespace="prod"))
    assert len(commands) > 10
    for words in commands:
        values = parse(words)
        assert values.get("namespace", "prod") == "prod", words
        assert "name" not in values or {"orders", "MEMBER"} & set(words), words


def test_the_step_for_a_reason_wins_over_that_for_the_type() -> None:
    def step(reason: str) -> str:
        condition = Condition(ConditionType.AVAILABLE, "False", reason, "")
        return find_problems([condition], Addressee(cluster="orders", namespace="prod"))[0].next_step

    assert "matriarch logs orders -n prod" in step("Starting")
    assert "matriarch logs" not in step("VolumeFull")


@pytest.mark.parametrize(
    ("url", "shown"),
    [("postgresql://app@db/shop", "postgresql://app@db/shop"), ("postgresql://app:secret@db/shop", "URL")],
)
def test_commands_repeat_the_options_of_serve_but_no_password(url: str, shown: str, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    options = read_settings(ServeOptions(url=url, store="my {store}", unencrypted=True)).command_options
    commands = [words for words in printed_commands(Addressee(options=options)) if words[0] in options]
    assert {words[0] for words in commands} == set(options)
    for words in commands:
        values = parse(words)
        assert "secret" not in shlex.join(words)
        assert shown in words or values["store"] == str(tmp_path / "my {store}"), words
