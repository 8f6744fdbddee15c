"""`matriarch promote --force`: what it says may be lost, what it asks for, and how it tells what became of it."""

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
        self.told = {"state": state, "message": message}
        self.asked: list[str | None] = []
        self.away = False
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
        self.asked.append(change["metadata"]["annotations"][TAKEOVER])
        if self.away:
            return
        self.status = {**self.status, "handled": {"forcedTakeover": self.asked[-1]}, "switchover": self.told}

    def call(self, work: Callable[[Any, str], Awaitable[Any]], _: str | None, **__: str) -> Any:
        async def whole() -> Any:
            return await work(self, "prod")

        return asyncio.run(whole())


def promote(kubernetes: Kubernetes, monkeypatch: pytest.MonkeyPatch, *, yes: bool = True, timeout: float = 75) -> None:
    monkeypatch.setattr(cluster, "call", kubernetes.call)
    force_promote.promote("orders", "orders-2", None, yes=yes, timeout=timeout, as_json=False)


def test_it_says_what_is_lost_asks_for_this_epoch_and_tells_the_outcome(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    kubernetes = Kubernetes()
    promote(kubernetes, monkeypatch)
    (asked,) = kubernetes.asked
    assert asked is not None
    assert asked.startswith("orders-2@7@")
    told = capsys.readouterr()
    assert "orders-1 last reported 0/5000000, so at least 32.0 MiB of WAL will be lost" in told.err
    assert "orders-2 is primary. The cluster's PossibleLoss" in told.out


def test_a_refusal_is_told_in_the_instance_s_words(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refused, match="failed: orders-1 answers"):
        promote(Kubernetes("aborted", "orders-1 answers"), monkeypatch)


def test_an_operator_that_is_away_loses_no_writes_on_a_later_day(monkeypatch: pytest.MonkeyPatch) -> None:
    kubernetes = Kubernetes()
    kubernetes.away = True
    with pytest.raises(Unavailable, match="withdrawn"):
        promote(kubernetes, monkeypatch, timeout=0)
    assert len(kubernetes.asked) == 2
    assert kubernetes.asked[-1] is None


@pytest.mark.parametrize(("terminal", "end"), [(True, typer.Abort), (False, SystemExit)])
def test_without_a_yes_nothing_is_asked_for(
    terminal: bool, end: type[BaseException], monkeypatch: pytest.MonkeyPatch
) -> None:
    kubernetes = Kubernetes()
    answers = io.StringIO("n\n")
    monkeypatch.setattr(answers, "isatty", lambda: terminal)
    monkeypatch.setattr("sys.stdin", answers)
    with pytest.raises(end):
        promote(kubernetes, monkeypatch, yes=False)
    assert kubernetes.asked == []


@pytest.mark.parametrize(
    ("lease", "says"),
    [
        (None, "unknown how much more"),
        (replace(LEASE, epoch=6), "unknown how much more"),
        (replace(LEASE, wal=None), "unknown how much more"),
        (replace(LEASE, wal=WalPosition(1, 0x3000000)), "had no more at its last report"),
        (replace(LEASE, wal=WalPosition(1, 0x3000001)), "at least 1 B of WAL will be lost"),
    ],
)
def test_what_is_known_of_the_loss(lease: LeaseState | None, says: str) -> None:
    found = force_promote.plan_takeover({"metadata": {"name": "orders"}, "status": LOST}, "orders-2", lease)
    assert says in force_promote.describe_data_loss(found)


@pytest.mark.parametrize(
    ("status", "why"),
    [
        ({**LOST, "primary": "orders-1"}, "Omit --force"),
        ({**LOST, "leadership": {}}, "never had a primary"),
        ({}, "no instance orders-2"),
    ],
)
def test_where_there_is_nothing_to_force(status: dict[str, Any], why: str) -> None:
    with pytest.raises(Refused, match=why):
        force_promote.plan_takeover({"metadata": {"name": "orders"}, "status": status}, "orders-2", None)
