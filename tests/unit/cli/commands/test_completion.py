"""Shell completion of commands, options and cluster names."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable

import pytest

from matriarch.cli.kubernetes import name_completion
from matriarch.cli.main import main
from matriarch.kube.client import Kube


class Clusters:
    namespace = "default"

    async def list(self, kind: str, namespace: str) -> list[dict[str, object]]:
        names = {"default": ("orders", "users"), "shop": ("carts",)}[namespace]
        return [{"metadata": {"name": name}} for name in names]

    async def close(self) -> None:
        pass


@pytest.fixture
def complete(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Callable[..., str]:
    monkeypatch.setattr(Kube, "connect", lambda **_: Clusters())
    monkeypatch.setattr(sys, "argv", ["matriarch"])

    def run(typed: str, shell: str = "bash") -> str:
        variables = {
            "_MATRIARCH_COMPLETE": f"complete_{shell}",
            "COMP_WORDS": f"matriarch {typed}",
            "COMP_CWORD": str(typed.count(" ") + 1),
            "_TYPER_COMPLETE_ARGS": f"matriarch {typed}",
            "_TYPER_COMPLETE_FISH_ACTION": "get-args",
        }
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        with pytest.raises(SystemExit) as caught:
            main()
        printed = capsys.readouterr()
        assert (caught.value.code, printed.err) == (0, "")
        return printed.out

    return run


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ("conn", ["connect"]),
        ("logs --fo", ["--follow"]),
        ("psql ", ["orders", "users"]),
        ("backup u", ["users"]),
        ("status -n shop ", ["carts"]),
        ("status -n unknown ", []),
    ],
)
def test_candidates(complete: Callable[..., str], typed: str, expected: list[str]) -> None:
    assert complete(typed).split() == expected


@pytest.mark.parametrize("shell", ["zsh", "fish"])
def test_other_shells(complete: Callable[..., str], shell: str) -> None:
    assert "orders" in complete("status or", shell)


def test_a_silent_server_does_not_block_the_shell(
    complete: Callable[..., str], monkeypatch: pytest.MonkeyPatch
) -> None:
    released = threading.Event()
    monkeypatch.setattr(name_completion, "TIMEOUT", 0.01)
    monkeypatch.setattr(Kube, "connect", lambda **_: (released.wait(20), Clusters())[1])
    assert complete("status ").split() == []
    released.set()


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_the_script_asks_for_its_shell(
    shell: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["matriarch", "completion", shell])
    with pytest.raises(SystemExit):
        main()
    assert f"_MATRIARCH_COMPLETE=complete_{shell}" in capsys.readouterr().out
