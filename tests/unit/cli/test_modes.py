"""Commands that work with Kubernetes and without: what one way does not carry out is refused, never ignored."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import pytest
import typer.main
from typer.testing import CliRunner

from matriarch.cli import modes
from matriarch.cli.main import app
from matriarch.cli.terminal import Exit
from tests.unit.cli.support import Kubernetes, kubernetes

__all__ = ["kubernetes"]


WAYS = {"namespace", "kube_context", "kubeconfig", "wait", "timeout", "output"}
"""What every command does that waits for a resource."""

KUBERNETES: dict[str, tuple[tuple[str, ...], Mapping[str, str], set[str]]] = {
    "backup": (
        ("orders",),
        modes.BACKUP,
        WAYS | {"name", "store", "method", "form", "jobs", "max_rate", "incremental", "max_increments"},
    ),
    "backups": (("orders",), modes.BACKUPS, {"name", "namespace", "kube_context", "kubeconfig", "output"}),
    "restore": (
        ("orders", "--from", "good", "--in-place", "--yes"),
        modes.RESTORE,
        WAYS
        | {"name", "source", "new", "in_place", "skip_safety_backup", "application", "yes", "max_rate", "wal_archive"}
        | {"target", "target_time", "target_lsn", "target_xid", "target_name", "accept_data_loss"}
        | {"table", "into_schema", "database", "backup_id", "dry_run"},
    ),
    "drill": (("nightly",), modes.DRILL, WAYS | {"schedule"}),
}
"""Words that choose Kubernetes, what is refused then, and what is carried out."""

OTHERWISE = {"url", "store", "reuse"}
"""They choose the way without Kubernetes, or go with what does."""


def parameters(command: str) -> dict[str, Any]:
    group: Any = typer.main.get_command(app)
    return {p.name: p for p in group.commands[command].params if p.name != "help"}


@pytest.mark.parametrize("command", KUBERNETES)
def test_every_option_is_carried_out_or_refused(command: str) -> None:
    _, refused, done = KUBERNETES[command]
    assert refused.keys() | done | OTHERWISE >= parameters(command).keys(), "say what Kubernetes does with it"
    assert not refused.keys() & done


@pytest.mark.parametrize(
    ("command", "name"), [(command, name) for command, (_, refused, _) in KUBERNETES.items() for name in refused]
)
def test_what_kubernetes_does_not_carry_out_is_refused(command: str, name: str, kubernetes: Kubernetes) -> None:
    words, refused, _ = KUBERNETES[command]
    option = parameters(command)[name]
    value = [] if option.is_flag else ["1" if name in ("jobs", "level") else "x"]
    for flag in [option.opts[0], *option.secondary_opts]:
        done = CliRunner().invoke(app, [command, *words, flag, *value])
        assert (done.exit_code, done.stdout) == (Exit.USAGE, "")
        assert refused[name] in done.stderr
        assert flag in done.stderr
    assert kubernetes.made == []


@pytest.mark.parametrize(
    ("target", "refused", "name"),
    [("--to", modes.RESTORE_TO, name) for name in modes.RESTORE_TO]
    + [("--to-directory", modes.RESTORE_DIRECTORY, name) for name in modes.RESTORE_DIRECTORY],
)
def test_what_a_restore_from_a_store_does_not_carry_out_is_refused(
    target: str, refused: Mapping[str, str], name: str
) -> None:
    option = parameters("restore")[name]
    value = [] if option.is_flag else ["latest"]
    done = CliRunner().invoke(app, ["restore", "--store", "/none", target, "x", option.opts[0], *value])
    assert (done.exit_code, refused[name] in done.stderr) == (Exit.USAGE, True)


@pytest.mark.parametrize(
    "words",
    [
        ("restore", "orders", "--from", "good", "--in-place"),
        ("restore", "--store", "/none", "--to", "postgresql://a:hunter2@b/c", "--in-place"),
    ],
)
def test_data_is_replaced_only_with_a_yes(words: tuple[str, ...], kubernetes: Kubernetes) -> None:
    done = CliRunner().invoke(app, words)
    assert (done.exit_code, "add --yes" in done.stderr, "hunter2" in done.stderr) == (Exit.USAGE, True, False)
    assert kubernetes.made == []


@pytest.mark.parametrize("words", [("backup", "orders"), ("restore", "orders", "--from", "good", "--as", "copy")])
@pytest.mark.parametrize(("verdict", "code"), [("Complete", Exit.OK), ("Failed", Exit.DEGRADED)])
def test_programs_get_the_whole_resource(
    words: tuple[str, ...], verdict: str, code: Exit, kubernetes: Kubernetes, monkeypatch: pytest.MonkeyPatch
) -> None:
    kubernetes.verdict = verdict
    there = kubernetes.get

    async def get(kind: str, namespace: str, name: str) -> dict[str, Any] | None:
        return None if name == "copy" else await there(kind, namespace, name)

    monkeypatch.setattr(kubernetes, "get", get)
    done = CliRunner().invoke(app, [*words, "-o", "json"])
    assert (done.exit_code, json.loads(done.stdout)["status"]["conditions"][0]["type"]) == (code, verdict)
