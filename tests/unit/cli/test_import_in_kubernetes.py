"""The options and the text output of `matriarch import ACTION NAME`."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from typer.testing import CliRunner

from matriarch.cli.kubernetes import kubeconfig, online_import
from matriarch.cli.main import build_app
from matriarch.cli.terminal import Exit
from matriarch.postgres.providers import LeftOut

URL = "postgresql://shop:hunter2@db.invalid/shop"


@pytest.mark.parametrize("action", ["check", "start", "status", "verify", "cutover", "rollback", "finish", "cancel"])
def test_options_are_passed_on_or_refused(action, monkeypatch, tmp_path):
    calls = []
    file = tmp_path / "config"
    file.touch()
    monkeypatch.setattr(online_import, "run", lambda request, *_, **__: calls.append((request, kubeconfig.chosen())))

    def exit_code(*options):
        result = CliRunner().invoke(build_app(), ["import", action, "orders", *options])
        assert "hunter2" not in result.output
        return result.exit_code

    for option in (("--to", URL), ("--to-peer", URL), ("--from-peer", URL)):
        assert exit_code(*option) == Exit.USAGE
    excluded = "--exclude-schema", "s", "--exclude-table", "t", "--exclude-extension", "e"
    assert exit_code(*excluded, "--offline", "--no-rollback", "--context", "east", "--kubeconfig", str(file)) == Exit.OK
    ((arguments, choice),) = calls
    assert arguments == online_import.ImportArguments(
        action=action, name="orders", offline=True, rollback=False, left_out=LeftOut(("s",), ("t",), ("e",))
    )
    assert (choice.context, choice.file) == ("east", str(file))
    copies = action in ("check", "start")
    assert exit_code("--dry-run", "--url", URL) == (Exit.OK if copies else Exit.USAGE)
    assert [request.action for request, _ in calls[1:]] == (["check"] if copies else [])
    shown = CliRunner().invoke(build_app(), ["import", action, "--help"]).output
    assert [flag in shown for flag in ("--offline", "--exclude-table", "--to ")] == [copies, copies, True]


def test_the_status_shows_progress_and_findings_without_control_characters():
    status = {
        "phase": "Copying",
        "retainedWalBytes": 3 << 20,
        "progress": {"copying": [{"name": "public.\x1b[2Jorders", "percent": 40}]},
        "findings": [{"severity": "warning", "reason": "OwnerChanges", "message": "The owner changes."}],
    }
    text = online_import.render({"metadata": {"name": "shop"}, "status": status}, "status")
    assert [part in text for part in ("orders: 40%", "3.0 MiB", "OwnerChanges", "\x1b")] == [True, True, True, False]


def test_the_wait_ends_at_the_timeout(monkeypatch):
    stuck = {"metadata": {"name": "orders"}}
    kube = AsyncMock()
    kube.list.return_value = [stuck]
    kube.get.return_value = stuck
    monkeypatch.setattr(online_import, "call", lambda work, *_, **__: asyncio.run(work(kube, "shop")))
    result = CliRunner().invoke(build_app(), ["import", "start", "orders", "--timeout", "1"], catch_exceptions=False)
    assert (result.exit_code, "timed out" in result.stderr) == (Exit.UNREACHABLE, True)
    kube.delete.assert_not_called()


@pytest.mark.parametrize("action", ["start", "status", "cutover"])
def test_each_warning_is_shown_once(action):
    status = {
        "findings": [{"severity": "warning", "reason": "LeftOut", "message": "Table log is left out."}],
        "warnings": ["Table log is left out.", "Role web has no password."],
    }
    text = online_import.render({"metadata": {"name": "shop"}, "status": status}, action)
    assert [text.count(warning) for warning in status["warnings"]] == [1, 1]
