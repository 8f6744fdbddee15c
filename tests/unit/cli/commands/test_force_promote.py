"""`matriarch promote --force`: the data loss warning, the request and the reported outcome."""

from __future__ import annotations

import asyncio
import io
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

import pytest
import typer

from matriarch.cli.commands import force_promote
from matriarch.cli.kubernetes import cluster
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.kube.errors import Forbidden
from matriarch.postgres.timeline import WalPosition
from matriarch.resources.names import TAKEOVER

LEASE = LeaseState(7, Member("orders-1", "1" * 12), "orders-1", wal=WalPosition(1, 0x5000000))
LOST: dict[str, Any] = {
    "leadership": {"epoch": 7, "holder": "orders-1"},
    "instanceStatuses": [{"name": "orders-1"}, {"name": "orders-2", "role": "replica", "lsn": "0/3000000"}],
}


class Kubernetes:
    """A cluster whose operator answers each request with `state`."""

    def __init__(self, state: str = "done", message: str = "orders-2 is primary.") -> None:
        self.status = dict(LOST)
        self.outcome = {"state": state, "message": message}
        self.requests: list[str | None] = []
        self.operator_down = False
        self.lease: LeaseState | None = LEASE

    async def get(self, kind: str, *_: str) -> dict[str, Any]:
        if kind == "DatabaseCluster":
            return {"metadata": {"name": "orders"}, "status": self.status}
        if self.lease is None:
            raise Forbidden("no", status=403, reason="Forbidden")
        return lease_codec.to_manifest(
            self.lease, cluster="orders", namespace="prod", renew_time="", labels={}, resource_version="1"
        )

    async def patch(self, _: str, __: str, ___: str, change: dict[str, Any]) -> None:
        self.requests.append(change["metadata"]["annotations"][TAKEOVER])
        if self.operator_down:
            return
        self.status = {**self.status, "handled": {"forcedTakeover": self.requests[-1]}, "switchover": self.outcome}

    def call(self, work: Callable[[Any, str], Awaitable[Any]], _: str | None, **__: str) -> Any:
        async def run() -> Any:
            return await work(self, "prod")

        return asyncio.run(run())


def promote(kubernetes: Kubernetes, monkeypatch: pytest.MonkeyPatch, *, yes: bool = True, timeout: float = 75) -> None:
    monkeypatch.setattr(cluster, "call", kubernetes.call)
    force_promote.promote("orders", "orders-2", None, yes=yes, timeout=timeout, as_json=False)


def test_warns_of_loss_requests_current_epoch_and_reports_outcome(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    kubernetes = Kubernetes()
    promote(kubernetes, monkeypatch)
    (request,) = kubernetes.requests
    assert request is not None
    assert request.startswith("orders-2@7@")
    output = capsys.readouterr()
    assert "orders-1 last reported 0/5000000, so at least 32.0 MiB of WAL will be lost" in output.err
    assert "orders-2 is primary. The cluster's PossibleLoss" in output.out


def test_refusal_shows_message_from_instance(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refused, match="failed: orders-1 answers"):
        promote(Kubernetes("aborted", "orders-1 answers"), monkeypatch)


def test_request_is_withdrawn_if_operator_is_down(monkeypatch: pytest.MonkeyPatch) -> None:
    kubernetes = Kubernetes()
    kubernetes.operator_down = True
    with pytest.raises(Unavailable, match="withdrawn"):
        promote(kubernetes, monkeypatch, timeout=0)
    assert len(kubernetes.requests) == 2
    assert kubernetes.requests[-1] is None


@pytest.mark.parametrize(("terminal", "end"), [(True, typer.Abort), (False, SystemExit)])
def test_nothing_is_requested_without_confirmation(
    terminal: bool, end: type[BaseException], monkeypatch: pytest.MonkeyPatch
) -> None:
    kubernetes = Kubernetes()
    answers = io.StringIO("n\n")
    monkeypatch.setattr(answers, "isatty", lambda: terminal)
    monkeypatch.setattr("sys.stdin", answers)
    with pytest.raises(end):
        promote(kubernetes, monkeypatch, yes=False)
    assert kubernetes.requests == []


@pytest.mark.parametrize(
    ("lease", "message"),
    [
        (None, "unknown how much more"),
        (replace(LEASE, epoch=6), "unknown how much more"),
        (replace(LEASE, wal=None), "unknown how much more"),
        (replace(LEASE, wal=WalPosition(1, 0x3000000)), "had no more at its last report"),
        (replace(LEASE, wal=WalPosition(1, 0x3000001)), "at least 1 B of WAL will be lost"),
    ],
)
def test_data_loss_description(lease: LeaseState | None, message: str) -> None:
    found = force_promote.plan_takeover({"metadata": {"name": "orders"}, "status": LOST}, "orders-2", lease)
    assert message in force_promote.describe_data_loss(found)


@pytest.mark.parametrize(
    ("status", "message"),
    [
        ({**LOST, "primary": "orders-1"}, "Omit --force"),
        ({**LOST, "leadership": {}}, "never had a primary"),
        ({}, "no instance orders-2"),
    ],
)
def test_inapplicable_takeover_is_refused(status: dict[str, Any], message: str) -> None:
    with pytest.raises(Refused, match=message):
        force_promote.plan_takeover({"metadata": {"name": "orders"}, "status": status}, "orders-2", None)
