"""`matriarch switchover` and `promote`: the choice of target and the reported outcome."""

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
    """A cluster whose operator reports `outcomes` in turn. Without any, the operator is down."""

    def __init__(self, *outcomes: dict[str, str]) -> None:
        self.outcomes = list(outcomes)
        self.requests: list[str | None] = []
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
        if self.requests and self.outcomes:
            self.status |= {"handled": {"switchover": self.requests[0]}, "switchover": self.outcomes.pop(0)}
        return {
            "metadata": {"name": "orders", "namespace": "prod"},
            "spec": {"replication": self.replication},
            "status": self.status,
        }

    async def patch(self, _: str, __: str, ___: str, change: dict[str, Any]) -> None:
        self.requests.append(change["metadata"]["annotations"][SWITCHOVER])

    def call(self, work: Callable[[Any, str], Awaitable[Any]], _: str | None, **__: str) -> Any:
        async def run() -> Any:
            return await work(self, "prod")

        return asyncio.run(run())


def run_switchover(
    kubernetes: Kubernetes, monkeypatch: pytest.MonkeyPatch, to: str | None = None, *, as_json: bool = False
) -> None:
    monkeypatch.setattr(cluster, "call", kubernetes.call)
    monkeypatch.setattr(switchover, "POLL_SECONDS", 0.01)
    switchover.switchover("orders", to, None, timeout=0.2, as_json=as_json)


RUNNING = {"to": "orders-3", "state": "running"}


def test_waits_for_new_primary(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    kubernetes = Kubernetes(RUNNING, {**RUNNING, "state": "done", "message": "orders-3 is primary."})
    run_switchover(kubernetes, monkeypatch)
    assert [str(request).partition("@")[0] for request in kubernetes.requests] == ["orders-3"]
    output = capsys.readouterr()
    assert output.out == "orders-3 is primary.\n"
    assert "orders-3 is taking over" in output.err


def test_json_output_is_the_result(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    result = {**RUNNING, "state": "done"}
    run_switchover(Kubernetes(result), monkeypatch, as_json=True)
    assert json.loads(capsys.readouterr().out) == result


@pytest.mark.parametrize("before", [(), (RUNNING,)])
def test_a_refusal_is_a_failure_with_its_reason(before: tuple[dict[str, str], ...], monkeypatch: Any) -> None:
    with pytest.raises(Refused, match="does not stream") as caught:
        run_switchover(
            Kubernetes(*before, {"state": "aborted", "message": "it does not stream"}), monkeypatch, "orders-2"
        )
    assert exit_for(caught.value) == 1


def test_request_is_withdrawn_if_operator_is_down(monkeypatch: pytest.MonkeyPatch) -> None:
    kubernetes = Kubernetes()
    with pytest.raises(Unavailable, match="withdrawn"):
        run_switchover(kubernetes, monkeypatch)
    assert kubernetes.requests[1:] == [None]


def test_running_switchover_is_not_withdrawn_on_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    kubernetes = Kubernetes(RUNNING)
    with pytest.raises(Unavailable, match="still in progress"):
        run_switchover(kubernetes, monkeypatch)
    assert len(kubernetes.requests) == 1


@pytest.mark.parametrize(
    ("to", "message", "code"),
    [
        ("orders-9", "no instance", 3),
        ("orders-1", "already", 1),
        ("orders-2", "delayed", 1),
        ("orders-3", "cascading", 1),
    ],
)
def test_invalid_target_is_not_requested(to: str, message: str, code: int, monkeypatch: pytest.MonkeyPatch) -> None:
    kubernetes = Kubernetes()
    kubernetes.replication = {
        "delayed": [{"instance": "orders-2", "delaySeconds": 60}],
        "cascading": [{"instance": "orders-3"}],
    }
    with pytest.raises(MatriarchError, match=message) as caught:
        run_switchover(kubernetes, monkeypatch, to)
    assert (exit_for(caught.value), kubernetes.requests) == (code, [])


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
def test_default_target_matches_choice_of_controller(
    instances: list[Any], replication: Any, status: Any, best: int | None
) -> None:
    obj = {"spec": {"replication": replication}, "status": {"instanceStatuses": instances, **status}}
    if best is None:
        with pytest.raises(Refused, match="No replica is ready"):
            switchover.best_replica(obj)
    else:
        assert switchover.best_replica(obj) == f"orders-{best}"


def test_restart_annotates_the_cluster(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    requests: list[tuple[Any, ...]] = []

    class Patched(Kubernetes):
        async def patch(self, *args: Any) -> None:
            requests.append(args)

    monkeypatch.setattr(cluster, "call", Patched().call)
    kubernetes_cluster.restart("orders", None, as_json=False)
    ((kind, namespace, name, change),) = requests
    assert (kind, namespace, name) == ("DatabaseCluster", "prod", "orders")
    assert change["metadata"]["annotations"][RESTART]
    assert "rolling restart of orders" in capsys.readouterr().out
