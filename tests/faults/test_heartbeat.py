"""Test the real supervisor and heartbeat of three Pods on three machines, with killed processes and cut links."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import pytest

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.heartbeat.messages import HeartbeatState
from matriarch.decide.ha.election import T_FENCE
from matriarch.decide.ha.member import Member
from tests.faults.namespaces import Network, Pod, is_alive, is_suspended, wait_for

MEMBERS = [Member(f"orders-{n}", f"{n}{n}") for n in range(1, 4)]


class Trio:
    """Pods 0, 1 and 2. Pod 0 is the primary of epoch 3, and the others are voters with k = 1."""

    def __init__(self, folder: Path) -> None:
        self.network = Network()
        machines = [self.network.add() for _ in MEMBERS]
        self.addresses = {m.instance: address for m, (_, address) in zip(MEMBERS, machines, strict=True)}
        self.pods = [
            Pod(folder / member.instance, network=pid, address=address)
            for member, (pid, address) in zip(MEMBERS, machines, strict=True)
        ]
        self.states = [
            HeartbeatState(
                sequence=0,
                role="holder" if number == 0 else "voter",
                me=member,
                epoch=3,
                holder=MEMBERS[0],
                voters=tuple(MEMBERS[1:]),
                k=1,
                addresses=self.addresses,
            )
            for number, member in enumerate(MEMBERS)
        ]
        for number in range(len(MEMBERS)):
            self.update_state(number)

    def update_state(self, number: int, **changes: Any) -> None:
        """Change the state of a Pod's heartbeat; it is in force on return."""
        state = replace(self.states[number], sequence=self.states[number].sequence + 1, **changes)
        self.states[number] = state
        assert self.pods[number].call("beat", state=asdict(state)) is True

    def views(self, number: int) -> list[dict[str, Any]]:
        views: list[dict[str, Any]] = self.pods[number].call("views")
        return views

    def view(self, number: int) -> dict[str, Any]:
        """Return the Pod's newest heartbeat view."""
        return wait_for(lambda: self.views(number))[-1]

    def peer(self, number: int, of: int) -> dict[str, Any]:
        return next((p for p in self.view(number)["peers"] if p["instance"] == MEMBERS[of].instance), {})

    def wait_for_view(self, number: int, predicate: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
        """Wait for the first view that satisfies `predicate`."""
        return wait_for(lambda: next((v for v in self.views(number) if predicate(v)), {}))

    def wait_for_presence(self, number: int, state: str) -> dict[str, Any]:
        """Wait for the first view in which Pod `number` sees the primary's PID 1 in `state`."""
        return self.wait_for_view(
            number,
            lambda v: any(p["presence"] == state for p in v["peers"] if p["instance"] == MEMBERS[0].instance),
        )

    def start_primary(self) -> int:
        """Start a postmaster in Pod 0 under a deadline that only its voters extend. Return its PID."""
        self.update_state(0, fence=True)
        # One grant is enough for a deadline, but the tests look at both voters.
        wait_for(lambda: self.view(0)["deadline"] and all(self.view(n)["granted_until"] for n in (1, 2)))
        self.pods[0].call("arm")
        self.pods[0].call("start_postgres", ["sleep", "1000"], {"PATH": os.environ["PATH"]})
        return self.pods[0].child("sleep 1000")

    def close(self) -> None:
        for pod in self.pods:
            pod.close()
        self.network.close()


@pytest.fixture
def trio(tmp_path: Path) -> Iterator[Trio]:
    trio = Trio(tmp_path)
    yield trio
    trio.close()


def test_peers_hear_each_other_and_voters_extend_the_deadline(trio: Trio) -> None:
    postmaster = trio.start_primary()
    time.sleep(2.5)  # well beyond T_fence without any renewal
    assert not is_suspended(postmaster)
    now = boottime()
    for number in range(3):
        for other in {0, 1, 2} - {number}:
            assert now - trio.peer(number, other)["heard"] < SECOND
    assert trio.view(0)["deadline"] > now + SECOND
    assert trio.view(1)["granted_until"] >= now + SECOND
    assert trio.view(1)["granted_epoch"] == 3
    assert trio.peer(1, 0)["presence"] == "connected"
    assert trio.pods[0].call("state")["fences"] == 0


def test_an_isolated_primary_is_suspended_before_the_peer_leases_end(trio: Trio) -> None:
    postmaster = trio.start_primary()
    trio.network.cut(1)
    wait_for(lambda: is_suspended(postmaster))
    suspended_at = boottime()
    for number in (1, 2):
        view = trio.view(number)
        assert view["granted_until"] + 0.2 * SECOND > suspended_at  # the Pods share one clock
        assert trio.peer(number, 0)["presence"] == "connected"  # silence does not count as a refused connection
    trio.pods[0].child("matriarch.agent.heartbeat")
    wait_for(lambda: "the fencing deadline passed" in trio.pods[0].log_text)
    trio.network.heal(1)  # no voter has promised, so the primary may continue
    wait_for(lambda: not is_suspended(postmaster))


@pytest.mark.parametrize("victim", ["agent", "both voters' agents"])
def test_heartbeat_continues_while_agent_is_frozen(trio: Trio, victim: str) -> None:
    postmaster = trio.start_primary()
    for pod in trio.pods[:1] if victim == "agent" else trio.pods[1:]:
        os.kill(pod.child("stand_in_agent"), signal.SIGSTOP)
    time.sleep(2.5)
    assert not is_suspended(postmaster)


def test_primary_survives_a_killed_heartbeat(trio: Trio) -> None:
    postmaster = trio.start_primary()
    for number in (0, 1):
        old_pid = trio.pods[number].child("matriarch.agent.heartbeat")
        os.kill(old_pid, signal.SIGKILL)
        trio.pods[number].child("matriarch.agent.heartbeat", other_than=old_pid)
        time.sleep(2)
        assert not is_suspended(postmaster)
    assert trio.view(0)["sequence"] == trio.states[0].sequence  # the agent resent its state


def test_hung_heartbeat_is_replaced_and_primary_continues_or_stops_in_time(trio: Trio) -> None:
    postmaster = trio.start_primary()
    deadline = trio.view(0)["deadline"]
    old_pid = trio.pods[0].child("matriarch.agent.heartbeat")
    os.kill(old_pid, signal.SIGSTOP)
    trio.pods[0].child("matriarch.agent.heartbeat", other_than=old_pid)
    time.sleep(2)
    state = trio.pods[0].call("state") if is_alive(postmaster) else {}
    assert not state or state["deadline"] > deadline + SECOND


def test_killed_pid_1_is_detected_within_a_second(trio: Trio) -> None:
    for number in (1, 2):
        trio.wait_for_presence(number, "connected")
    killed_at = boottime()
    os.kill(trio.pods[0].pid1, signal.SIGKILL)
    for number in (1, 2):
        view = trio.wait_for_presence(number, "refused")
        peer = next(p for p in view["peers"] if p["instance"] == MEMBERS[0].instance)
        assert killed_at <= peer["closed_at"] < view["received"]
        assert view["received"] - killed_at < SECOND
        assert peer["heard"] <= peer["closed_at"] + 0.1 * SECOND


def test_primary_learns_of_promises_and_is_suspended_when_both_voters_promise(trio: Trio) -> None:
    postmaster = trio.start_primary()
    trio.update_state(1, promised=4)
    trio.update_state(2, promised=5)
    last_grant = max(trio.view(number)["granted_until"] or 0 for number in (1, 2))
    trio.wait_for_view(0, lambda v: v["promise_heard"] == 5)
    wait_for(lambda: is_suspended(postmaster))
    assert boottime() < last_grant + 0.2 * SECOND
    assert max(trio.view(number)["granted_until"] or 0 for number in (1, 2)) == last_grant


def test_fenced_state_is_sent_without_waiting_for_next_beat(trio: Trio) -> None:
    trio.wait_for_presence(1, "connected")
    sent_at = boottime()
    trio.update_state(0, fenced=3)
    heard = trio.wait_for_view(1, lambda v: any(p["fenced"] == 3 for p in v["peers"]))
    assert heard["received"] - sent_at < 0.2 * SECOND


def test_primary_that_can_send_but_not_receive_is_suspended(trio: Trio) -> None:
    postmaster = trio.start_primary()
    trio.network.deafen(1)
    wait_for(lambda: is_suspended(postmaster))
    assert boottime() - trio.peer(1, 0)["heard"] < T_FENCE


def test_short_partition_does_not_fence_the_primary(trio: Trio) -> None:
    postmaster = trio.start_primary()
    for _ in range(3):
        trio.network.cut(1)
        time.sleep(0.8)
        trio.network.heal(1)
        time.sleep(1)
    assert not is_suspended(postmaster)
    assert trio.pods[0].call("state")["fences"] == 0


def test_heartbeats_with_wrong_key_are_ignored(trio: Trio) -> None:
    postmaster = trio.start_primary()
    for number in (1, 2):
        (trio.pods[number].folder / "heartbeat.key").write_text("cd" * 32)
        old_pid = trio.pods[number].child("matriarch.agent.heartbeat")
        os.kill(old_pid, signal.SIGKILL)
        trio.pods[number].child("matriarch.agent.heartbeat", other_than=old_pid)
    wait_for(lambda: is_suspended(postmaster))
    assert trio.pods[0].child("matriarch.agent.heartbeat")
