"""Commands that work with and without Kubernetes refuse the options of the other mode instead of ignoring them."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import pytest
import typer.main
from typer.testing import CliRunner

from matriarch.cli import modes
from matriarch.cli.main import build_app
from matriarch.cli.terminal import Exit
from tests.unit.cli.support import Kubernetes, kubernetes

__all__ = ["kubernetes"]


COMMON_OPTIONS = {"namespace", "kube_context", "kubeconfig", "wait", "timeout", "output"}
"""The options of every command that waits for a resource."""

KUBERNETES: dict[str, tuple[tuple[str, ...], Mapping[str, str], set[str]]] = {
    "backup": (
        ("orders",),
        modes.BACKUP,
        COMMON_OPTIONS | {"name", "store", "method", "form", "jobs", "max_rate", "incremental", "max_increments"},
    ),
    "backups": (("orders",), modes.BACKUPS, {"name", "namespace", "kube_context", "kubeconfig", "output"}),
    "restore": (
        ("orders", "--backup", "good", "--in-place", "--yes"),
        modes.RESTORE,
        COMMON_OPTIONS
        | {"name", "source", "new", "in_place", "skip_safety_backup", "application", "yes", "max_rate", "wal_archive"}
        | {"target", "target_time", "target_lsn", "target_xid", "target_name", "accept_data_loss"}
        | {"table", "into_schema", "database", "backup_id", "dry_run"},
    ),
    "drill": (("nightly",), modes.DRILL, COMMON_OPTIONS | {"schedule"}),
}
"""For each command: the arguments that select Kubernetes mode, the refused options and the supported options."""

STANDALONE_OPTIONS = {"url", "store", "reuse"}
"""Options that select standalone mode, or accompany one that does."""


def parameters(command: str) -> dict[str, Any]:
    group: Any = typer.main.get_command(build_app())
    return {p.name: p for p in group.commands[command].params if p.name != "help"}


@pytest.mark.parametrize("command", KUBERNETES)
def test_every_option_is_supported_or_refused(command: str) -> None:
    _, refused, supported = KUBERNETES[command]
    assert refused.keys() | supported | STANDALONE_OPTIONS >= parameters(command).keys(), (
        "list the option as supported or refused"
    )
    assert not refused.keys() & supported


@pytest.mark.parametrize(
    ("command", "name"), [(command, name) for command, (_, refused, _) in KUBERNETES.items() for name in refused]
)
def test_unsupported_option_is_refused_in_kubernetes_mode(command: str, name: str, kubernetes: Kubernetes) -> None:
    args, refused, _ = KUBERNETES[command]
    option = parameters(command)[name]
    value = [] if option.is_flag else ["1" if name in ("jobs", "level") else "x"]
    for flag in [option.opts[0], *option.secondary_opts]:
        result = CliRunner().invoke(build_app(), [command, *args, flag, *value])
        assert (result.exit_code, result.stdout) == (Exit.USAGE, "")
        assert refused[name] in result.stderr
        assert flag in result.stderr
    assert kubernetes.made == []


@pytest.mark.parametrize(
    ("target", "refused", "name"),
    [("--to", modes.RESTORE_TO, name) for name in modes.RESTORE_TO]
    + [("--to-directory", modes.RESTORE_DIRECTORY, name) for name in modes.RESTORE_DIRECTORY],
)
def test_unsupported_option_is_refused_in_restore_from_store(
    target: str, refused: Mapping[str, str], name: str
) -> None:
    option = parameters("restore")[name]
    value = [] if option.is_flag else ["latest"]
    result = CliRunner().invoke(build_app(), ["restore", "--store", "/none", target, "x", option.opts[0], *value])
    assert (result.exit_code, refused[name] in result.stderr) == (Exit.USAGE, True)


@pytest.mark.parametrize(
    "args",
    [
        ("restore", "orders", "--backup", "good", "--in-place"),
        ("restore", "--store", "/none", "--to", "postgresql://a:hunter2@b/c", "--in-place"),
    ],
)
def test_replacing_data_requires_confirmation(args: tuple[str, ...], kubernetes: Kubernetes) -> None:
    result = CliRunner().invoke(build_app(), args)
    assert (result.exit_code, "add --yes" in result.stderr, "hunter2" in result.stderr) == (Exit.USAGE, True, False)
    assert kubernetes.made == []


@pytest.mark.parametrize("args", [("backup", "orders"), ("restore", "orders", "--backup", "good", "--as", "copy")])
@pytest.mark.parametrize(("verdict", "code"), [("Complete", Exit.OK), ("Failed", Exit.DEGRADED)])
def test_json_output_is_the_whole_resource(
    args: tuple[str, ...], verdict: str, code: Exit, kubernetes: Kubernetes, monkeypatch: pytest.MonkeyPatch
) -> None:
    kubernetes.verdict = verdict
    real_get = kubernetes.get

    async def get(kind: str, namespace: str, name: str) -> dict[str, Any] | None:
        return None if name == "copy" else await real_get(kind, namespace, name)

    monkeypatch.setattr(kubernetes, "get", get)
    result = CliRunner().invoke(build_app(), [*args, "-o", "json"])
    assert (result.exit_code, json.loads(result.stdout)["status"]["conditions"][0]["type"]) == (code, verdict)
