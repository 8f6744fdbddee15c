"""Which pooler Pods the primary takes out of their Service, and what its probes observe."""

from __future__ import annotations

import socket
from contextlib import ExitStack

import pytest

from matriarch.agent.primary.lost_poolers import probe
from matriarch.decide.instance.lost_poolers import (
    PoolerEndpoint,
    ProbeResult,
    Reachability,
    lost_poolers,
    record_probes,
)

RESULTS: dict[str, ProbeResult] = {"a": "accepted", "r": "refused", ".": "silent"}


def removed(probes: dict[str, str], *, has_majority: bool = True, not_ready: str = "") -> list[str]:
    """Pods are named by Service and node, and the primary is on node 1. Each character is one round of probes."""
    reachability: dict[str, Reachability] = {}
    for results in zip(*probes.values(), strict=True):
        reachability = record_probes(reachability, {p: RESULTS[r] for p, r in zip(probes, results, strict=True)})
    endpoints = [PoolerEndpoint(pod[:2], pod, "", pod[2:], pod != not_ready) for pod in probes]
    return [lost.pod for lost, _ in lost_poolers(endpoints, reachability, node="1", has_majority=has_majority)]


@pytest.mark.parametrize(
    ("probes", "expected"),
    [
        pytest.param({"rw1": "aaaa", "rw2": "a..."}, ["rw2"], id="lost"),
        pytest.param({"rw1": "aaaa", "rw2": "a...", "ro2": "a...", "ro3": "aaaa"}, ["rw2", "ro2"], id="both Services"),
        pytest.param({"rw1": "aaaaaa", "rw2": "a..a.."}, [], id="packet loss"),
        pytest.param({"rw1": "aaaa", "rw2": "arrr"}, [], id="restarting"),
        pytest.param({"rw1": "aaaa", "rw2": "...."}, [], id="NetworkPolicy"),
        pytest.param({"rw1": "aaa.", "rw2": "a..."}, [], id="all silent"),
        pytest.param({"rw1": "aaar", "rw2": "a..."}, [], id="the other is restarting"),
        pytest.param({"ro1": "aaaa", "rw2": "a..."}, [], id="last of its Service"),
    ],
)
def test_a_silent_pod_is_removed_only_while_another_answers(probes: dict[str, str], expected: list[str]) -> None:
    assert removed(probes) == expected


def test_the_last_ready_pod_stays() -> None:
    assert removed({"rw1": "aaaa", "rw2": "a..."}, not_ready="rw1") == []


@pytest.mark.parametrize(
    ("probes", "expected"),
    [
        pytest.param({"rw1": "aaaaa", "rw2": "a...."}, [], id="before it would be fenced"),
        pytest.param({"rw1": "aaaaaa", "rw2": "a....."}, ["rw2"], id="it stays primary"),
        pytest.param({"ro1": "aaaaaaaa", "ro2": "a......."}, [], id="read poolers do not need it"),
        pytest.param({"ro3": "aaaa", "ro2": "a..."}, ["ro2"], id="it reaches another node"),
    ],
)
def test_a_primary_without_replicas_may_itself_be_cut_off(probes: dict[str, str], expected: list[str]) -> None:
    assert removed(probes, has_majority=False) == expected


async def test_a_probe_needs_only_the_kernel_of_the_pooler() -> None:
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))  # never calls accept()
        port = listener.getsockname()[1]
        assert await probe({"pod": "127.0.0.1"}, port) == {"pod": "accepted"}
        listener.listen(0)  # the first probe fills the backlog, so the kernel drops the next
        assert await probe({"pod": "127.0.0.1"}, port) == {"pod": "silent"}
        closed = stack.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        assert await probe({"pod": "127.0.0.1"}, closed.getsockname()[1]) == {"pod": "refused"}
