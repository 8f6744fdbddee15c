"""`matriarch switchover` and `promote`: whom they choose, and that they tell what became of it."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from typing import Any

import pytest

from matriarch.cli.commands import switchover
from matriarch.cli.kubernetes import cluster
from matriarch.cli.kubernetes import cluster as kubernetes_cluster
from matriarch.cli.terminal import exit_for
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.resources.names import RESTART, SWITCHOVER


def instance(number: int, **more: Any) -> dict[str, Any]:
    return {"name": f"orders-{number}", "role": "replica", "ready": True, "voter": True, "lagBytes": 0, **more}


class Kubernetes:
    """A cluster whose operator says `told` about each wish, one after the other; none: it is away."""

    def __init__(self, *told: dict[str, str]) -> None:
        self.told = list(told)
        self.asked: list[str | None] = []
        self.replication: dict[str, Any] = {}
        self.status: dict[str, Any] = {
            "primary": "orders-1",
            "leadership": {"mode": "quorum"},
            "instanceStatuses": [instance(1, role="primary"), instance(2, lagBytes=9), instance(3)],
            "switchover": {"to": "orders-1", "state": "done", "message": "Of long ago."},
        }
        self.server_time = datetime.now(UTC)

    async def list(self, *_: object, **__: object) -> tuple[()]:
        return ()

    async def get(self, kind: str, *_: str) -> dict[str, Any] | None:
        if kind == "Lease":
            return None
        if self.asked and self.told:
            self.status |= {"handled": {"switchover": self.asked[0]}, "switchover": self.told.pop(0)}
        return {
            "metadata": {"name": "orders", "namespace": "prod"},
            "spec": {"replication": self.replication},
            "status": self.status,
        }

    async def patch(self, _: str, __: str, ___: str, change: dict[str, Any]) -> None:
        self.asked.append(change["metadata"]["annotations"][SWITCHOVER])

    def call(self, work: Callable[[Any, str], Awaitable[Any]], _: str | None, **__: str) -> Any:
        async def whole() -> Any:
            return await work(self, "prod")

        return asyncio.run(whole())


def ask(
    kubernetes: Kubernetes, monkeypatch: pytest.MonkeyPatch, to: str | None = None, *, as_json: bool = False
) -> None:
    monkeypatch.setattr(cluster, "call", kubernetes.call)
    monkeypatch.setattr(switchover, "POLL_SECONDS", 0.01)
    switchover.switchover("orders", to, None, timeout=0.2, as_json=as_json)


RUNNING = {"to": "orders-3", "state": "running"}


def test_it_waits_until_there_is_another_primary(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    kubernetes = Kubernetes(RUNNING, {**RUNNING, "state": "done", "message": "orders-3 is primary."})
    ask(kubernetes, monkeypatch)
    assert [str(wish).partition("@")[0] for wish in kubernetes.asked] == ["orders-3"]
    told = capsys.readouterr()
    assert told.out == "orders-3 is primary.\n"
    assert "orders-3 is taking over" in told.err


def test_json_output_is_the_result(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    result = {**RUNNING, "state": "done"}
    ask(Kubernetes(result), monkeypatch, as_json=True)
    assert json.loads(capsys.readouterr().out) == result


@pytest.mark.parametrize("before", [(), (RUNNING,)])
def test_a_refusal_is_a_failure_with_its_reason(before: tuple[dict[str, str], ...], monkeypatch: Any) -> None:
    with pytest.raises(Refused, match="does not stream") as caught:
        ask(Kubernetes(*before, {"state": "aborted", "message": "it does not stream"}), monkeypatch, "orders-2")
    assert exit_for(caught.value) == 1


def test_without_an_operator_the_wish_does_not_stay(monkeypatch: pytest.MonkeyPatch) -> None:
    kubernetes = Kubernetes()
    with pytest.raises(Unavailable, match="withdrawn"):
        ask(kubernetes, monkeypatch)
    assert kubernetes.asked[1:] == [None]


def test_what_has_begun_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    kubernetes = Kubernetes(RUNNING)
    with pytest.raises(Unavailable, match="still in progress"):
        ask(kubernetes, monkeypatch)
    assert len(kubernetes.asked) == 1


@pytest.mark.parametrize(
    ("to", "why", "code"),
    [
        ("orders-9", "no instance", 3),
        ("orders-1", "already", 1),
        ("orders-2", "delayed", 1),
        ("orders-3", "cascading", 1),
    ],
)
def test_what_cannot_be_is_not_asked_for(to: str, why: str, code: int, monkeypatch: pytest.MonkeyPatch) -> None:
    kubernetes = Kubernetes()
    kubernetes.replication = {
        "delayed": [{"instance": "orders-2", "delaySeconds": 60}],
        "cascading": [{"instance": "orders-3"}],
    }
    with pytest.raises(MatriarchError, match=why) as caught:
        ask(kubernetes, monkeypatch, to)
    assert (exit_for(caught.value), kubernetes.asked) == (code, [])


@pytest.mark.parametrize(
    ("instances", "replication", "status", "best"),
    [
        ([instance(2), instance(3)], {}, {}, 2),
        ([instance(2, lagBytes=5), instance(3)], {}, {}, 3),
        ([instance(2, voter=False), instance(3, lagBytes=5)], {}, {}, 3),
        ([instance(2, ready=False), instance(3, lagBytes=5)], {}, {}, 3),
        ([instance(2), instance(3, lagBytes=5)], {"priorities": [{"instance": "orders-3", "priority": 101}]}, {}, 3),
        ([instance(2), instance(3, lagBytes=5)], {"priorities": [{"instance": "orders-2", "priority": 0}]}, {}, 3),
        (
            [instance(2), instance(3, lagBytes=1 << 30)],
            {"priorities": [{"instance": "orders-3", "priority": 101}]},
            {},
            2,
        ),
        ([instance(2), instance(3, lagBytes=5)], {"delayed": [{"instance": "orders-2", "delaySeconds": 9}]}, {}, 3),
        (
            [instance(2, voter=False), instance(3, voter=False)],
            {},
            {"leadership": {"mode": "follow"}, "replica": {"designatedPrimary": "orders-2"}},
            3,
        ),
        ([instance(2, voter=False)], {}, {}, None),
    ],
)
def test_the_best_is_whom_the_controller_would_take(
    instances: list[Any], replication: Any, status: Any, best: int | None
) -> None:
    obj = {"spec": {"replication": replication}, "status": {"instanceStatuses": instances, **status}}
    if best is None:
        with pytest.raises(Refused, match="No replica is ready"):
            switchover.best_replica(obj)
    else:
        assert switchover.best_replica(obj) == f"orders-{best}"


def test_a_restart_is_an_annotation_that_the_pods_do_not_have_yet(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    asked: list[tuple[Any, ...]] = []

    class Patched(Kubernetes):
        async def patch(self, *what: Any) -> None:
            asked.append(what)

    monkeypatch.setattr(cluster, "call", Patched().call)
    kubernetes_cluster.restart("orders", None, as_json=False)
    ((kind, namespace, name, change),) = asked
    assert (kind, namespace, name) == ("DatabaseCluster", "prod", "orders")
    assert change["metadata"]["annotations"][RESTART]
    assert "rolling restart of orders" in capsys.readouterr().out
