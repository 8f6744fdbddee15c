"""The heartbeat protocol, on machines with unrelated clocks and an unreliable network."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.agent.clock import MILLISECOND, SECOND
from matriarch.agent.heartbeat.datagrams import Kind, Packet
from matriarch.agent.heartbeat.failure_detector import BEAT_INTERVAL, PROBE_INTERVAL, FailureDetector, OutgoingPacket
from matriarch.agent.heartbeat.messages import HeartbeatState, PeerView
from matriarch.decide.ha.election import T_FENCE
from matriarch.decide.ha.member import Member

A = Member("orders-1", "aa")
B = Member("orders-2", "bb")
C = Member("orders-3", "cc")
ADDRESSES = {m.instance: m.instance for m in (A, B, C)}
KEY = b"k" * 32
TICK = 20 * MILLISECOND
CLOCK_SPACING = 1000 * SECOND  # between the clocks of two machines
MAX_WAKEUPS_PER_SECOND = 9

# Random faults. A repeated value is drawn more often, and a probability applies to each step of 10 ms.
PACKET_COPIES = [0, 1, 1, 1, 1, 2]
PACKET_DELAYS_MS = [1, 1, 5, 50, 500, 2500]
RESTART_PROBABILITY = 0.005
PROMISE_PROBABILITY = 0.003


def primary(**changes: object) -> HeartbeatState:
    state = HeartbeatState(
        sequence=1, role="holder", me=A, epoch=3, holder=A, voters=(B, C), k=1, addresses=ADDRESSES, fence=True
    )
    return replace(state, **changes)  # type: ignore[arg-type]  # arbitrary fields


def voter(me: Member = B, **changes: object) -> HeartbeatState:
    return replace(
        HeartbeatState(sequence=1, role="voter", me=me, epoch=3, holder=A, voters=(B, C), k=1, addresses=ADDRESSES),
        **changes,
    )  # type: ignore[arg-type]


class Network:
    """A simulated network with one real failure detector per instance. Packets arrive without delay.

    `now` is the true time, to which each machine's clock adds its `offset`. The constructor's keywords are only labels.
    """

    def __init__(self, **states: HeartbeatState) -> None:
        self.now = 100 * SECOND
        self.machines: dict[str, FailureDetector] = {}
        self.offset: dict[str, int] = {}
        self.cut_links: set[tuple[str, str]] = set()  # (sender, receiver) pairs whose packets are dropped
        self.started = 0  # gives each process its own session ID
        self.sent: list[tuple[str, OutgoingPacket]] = []  # with the sender; includes dropped packets
        for number, state in enumerate(states.values()):
            self.offset[state.me.instance] = number * CLOCK_SPACING
            self.start(state)

    def clock(self, instance: str) -> int:
        return self.now + self.offset[instance]

    def start(self, state: HeartbeatState) -> FailureDetector:
        """Start an instance's heartbeat process, replacing any earlier one."""
        instance = state.me.instance
        self.started += 1
        session = self.started.to_bytes(8, "big")
        self.machines[instance] = FailureDetector(session, self.clock(instance))
        self.machines[instance].apply(state, self.clock(instance))
        return self.machines[instance]

    def deliver(self, origin: str, outgoing: OutgoingPacket) -> None:
        """Deliver a packet and, recursively, the replies to it."""
        self.sent.append((origin, outgoing))
        if (origin, outgoing.address) in self.cut_links or outgoing.address not in self.machines:
            return
        receiver = self.machines[outgoing.address]
        for answer in receiver.receive(outgoing.packet, origin, KEY, self.clock(outgoing.address)):
            self.deliver(outgoing.address, answer)

    def run(self, seconds: float) -> None:
        until = self.now + round(seconds * SECOND)
        while self.now < until:
            for instance, machine in self.machines.items():
                for outgoing in machine.tick(self.clock(instance)):
                    self.deliver(instance, outgoing)
            self.now += TICK

    def peer_view(self, instance: str, of: str) -> PeerView:
        return next(p for p in self.machines[instance].view(1).peers if p.instance == of)

    def granted(self, instance: str) -> int | None:
        """Return the true time at which the lease granted by `instance` expires."""
        until = self.machines[instance].view(1).granted_until
        return until - self.offset[instance] if until is not None else None

    def deadline(self, instance: str = A.instance) -> int | None:
        """Return the true time by which `instance` must fence itself."""
        until = self.machines[instance].view(1).deadline
        return until - self.offset[instance] if until is not None else None


def test_primary_deadline_is_no_later_than_expiry_of_its_grants() -> None:
    net = Network(a=primary(), b=voter(B), c=voter(C))
    net.run(1)
    deadline = net.deadline()
    granted = [net.granted(B.instance), net.granted(C.instance)]
    assert deadline is not None
    assert deadline > net.now + T_FENCE - 2 * BEAT_INTERVAL
    assert all(g is not None and g >= deadline for g in granted)
    assert net.machines[B.instance].view(1).granted_epoch == 3
    assert net.peer_view(B.instance, C.instance).heard is not None  # standbys hear each other


def test_the_first_grant_comes_within_one_exchange_not_one_beat() -> None:
    net = Network(a=primary(), b=voter(B))
    net.run(0.04)
    assert net.granted(B.instance) is not None
    assert net.deadline() is not None


def test_silence_does_not_extend_deadline() -> None:
    net = Network(a=primary(), b=voter(B), c=voter(C))
    net.run(1)
    net.cut_links = {(x, y) for x in ADDRESSES for y in ADDRESSES}
    before = net.deadline()
    net.run(3)
    assert net.deadline() == before
    assert before is not None
    assert before < net.now


def test_with_k_2_one_voter_is_not_enough() -> None:
    net = Network(a=primary(k=2), b=voter(B), c=voter(C))
    net.run(1)
    net.cut_links = {(C.instance, A.instance)}
    net.run(0.1)
    before = net.deadline()
    net.run(3)
    assert net.deadline() == before


@pytest.mark.parametrize(
    "refusal",
    [
        pytest.param({"promised": 4}, id="promised a higher epoch"),
        pytest.param({"epoch": 4}, id="the voter knows a newer epoch"),
        pytest.param({"epoch": 2}, id="the voter does not know this epoch yet"),
        pytest.param({"holder": C}, id="follows another"),
        pytest.param({"holder": Member(A.instance, "zz")}, id="follows another incarnation"),
        pytest.param({"role": "none"}, id="no voter"),
    ],
)
def test_ineligible_voter_replies_without_granting_lease(refusal: dict[str, object]) -> None:
    net = Network(a=primary(), b=voter(B, **refusal))
    net.run(2)
    assert net.granted(B.instance) is None
    assert net.deadline() is None
    assert net.peer_view(A.instance, B.instance).heard is not None
    assert net.peer_view(A.instance, B.instance).answered is None


def test_a_promise_stops_grants_at_once_and_is_heard() -> None:
    net = Network(a=primary(voters=(B,)), b=voter(B))
    net.run(1)
    net.machines[B.instance].apply(voter(B, sequence=2, promised=4), net.clock(B.instance))
    granted = net.granted(B.instance)
    deadline = net.deadline()
    net.run(1)
    assert net.granted(B.instance) == granted
    assert net.deadline() == deadline
    assert net.machines[A.instance].view(1).promise_heard == 4

    # After a reclaim above the promised epoch, grants resume as soon as the voter knows the new epoch.
    net.machines[A.instance].apply(primary(sequence=2, epoch=5, voters=(B,)), net.clock(A.instance))
    net.run(0.3)
    assert net.deadline() is None
    assert net.peer_view(B.instance, A.instance).epoch == 5
    net.machines[B.instance].apply(voter(B, sequence=3, epoch=5, promised=4), net.clock(B.instance))
    net.run(0.3)
    after = net.deadline()
    assert after is not None
    assert after > net.now + SECOND


def test_answers_to_an_older_epoch_do_not_count_for_a_newer_one() -> None:
    net = Network(a=primary(voters=(B,)), b=voter(B))
    net.run(1)
    net.cut_links = {(B.instance, A.instance)}
    net.run(0.5)
    late = [outgoing for origin, outgoing in net.sent if origin == B.instance and outgoing.packet.granted][-1]
    net.machines[A.instance].apply(primary(sequence=2, epoch=4, voters=(B,)), net.clock(A.instance))
    net.cut_links.clear()
    net.deliver(B.instance, late)
    assert net.deadline() is None


def test_a_renewed_lease_moves_the_deadline_without_any_voter() -> None:
    net = Network(a=primary(k=0, voters=()))
    assert net.deadline() is None
    net.machines[A.instance].apply(primary(sequence=2, lease_renewed=net.clock(A.instance)), net.clock(A.instance))
    assert net.deadline() == net.now + T_FENCE


@pytest.mark.parametrize("state", [primary(fence=False), primary(fenced=3), primary(role="voter")])
def test_no_deadline_when_fencing_does_not_apply(state: HeartbeatState) -> None:
    net = Network(a=replace(state, lease_renewed=1), b=voter(B))
    net.run(1)
    assert net.deadline() is None
    assert not net.machines[A.instance].enforces_deadline


def test_fencing_notice_survives_two_lost_packets_and_stops_beats() -> None:
    net = Network(a=primary(), b=voter(B))
    net.run(1)
    net.machines[A.instance].apply(primary(sequence=2, fenced=3), net.clock(A.instance))
    granted = net.granted(B.instance)
    net.cut_links = {(A.instance, B.instance)}
    net.run(0.04)
    net.cut_links.clear()
    net.run(0.04)
    assert net.peer_view(B.instance, A.instance).fenced == 3
    net.run(2)
    assert net.granted(B.instance) == granted


def test_replayed_packets_are_ignored() -> None:
    net = Network(a=primary(), b=voter(B))
    net.run(1)
    recorded = [outgoing for origin, outgoing in net.sent if origin == A.instance]
    net.cut_links = {(A.instance, B.instance), (B.instance, A.instance)}
    net.run(2)
    heard = net.peer_view(B.instance, A.instance).heard
    granted = net.granted(B.instance)
    net.cut_links.clear()
    for outgoing in recorded:
        net.deliver(A.instance, outgoing)
    assert net.peer_view(B.instance, A.instance).heard == heard
    assert net.granted(B.instance) == granted


def test_packets_from_previous_process_are_ignored() -> None:
    net = Network(a=primary(), b=voter(B))
    net.run(1)
    recorded = [outgoing for origin, outgoing in net.sent if origin == A.instance]
    net.start(primary())
    net.run(1)
    net.cut_links = {(A.instance, B.instance), (B.instance, A.instance)}
    net.run(2)
    granted = net.granted(B.instance)
    net.cut_links.clear()
    for outgoing in recorded:
        net.deliver(A.instance, outgoing)
    assert net.granted(B.instance) == granted


def test_restarted_voter_ignores_replayed_packets_and_grants_within_one_beat() -> None:
    net = Network(a=primary(voters=(B,)), b=voter(B))
    net.run(1)
    recorded = [outgoing for origin, outgoing in net.sent if origin == A.instance]
    net.cut_links = {(A.instance, B.instance)}
    net.start(voter(B))
    net.cut_links.clear()
    before = len(net.sent)
    for outgoing in recorded:
        net.machines[B.instance].receive(outgoing.packet, A.instance, KEY, net.clock(B.instance))
    assert net.granted(B.instance) is None
    assert len(net.sent) == before
    net.run(0.25)
    assert net.granted(B.instance) is not None
    deadline = net.deadline()
    assert deadline is not None
    assert deadline > net.now + SECOND


def test_misaddressed_and_own_packets_are_ignored() -> None:
    net = Network(a=primary(), b=voter(B))
    stray = Packet(Kind.BEAT, A.instance, "aa", C.instance, b"x" * 8, 1, epoch=3)
    assert net.machines[B.instance].receive(stray, A.instance, KEY, net.now) == []
    from_itself = replace(stray, sender=B.instance, receiver=B.instance)
    assert net.machines[B.instance].receive(from_itself, A.instance, KEY, net.now) == []


def test_voters_are_woken_by_beats_and_seldom_by_each_other() -> None:
    """Each machine sleeps until a timer is due or a packet arrives."""
    net = Network(a=primary())
    for number, state in enumerate((voter(B), voter(C)), 1):
        net.now += 70 * MILLISECOND  # stagger the starts
        net.offset[state.me.instance] = number * CLOCK_SPACING
        net.start(state)

    wakeups = dict.fromkeys(ADDRESSES, 0)
    late_probes = 0
    seconds = 20
    until = net.now + seconds * SECOND
    while net.now < until:
        # Jump to the next timer. `woken` maps each machine that is awake to the packets that it sends.
        instance = min(net.machines, key=lambda i: net.machines[i].due() - net.offset[i])
        net.now = max(net.machines[instance].due() - net.offset[instance], net.now)
        woken = {instance: net.machines[instance].tick(net.clock(instance))}
        while woken:  # deliver all packets of this exchange
            for awake in woken:
                wakeups[awake] += 1
            arriving = [(i, outgoing) for i, packets in woken.items() for outgoing in packets]
            woken = {}
            net.now += MILLISECOND // 4
            for origin, outgoing in arriving:
                machine = net.machines[outgoing.address]
                now = net.clock(outgoing.address)
                packets = machine.receive(outgoing.packet, origin, KEY, now)
                woken.setdefault(outgoing.address, []).extend([*packets, *machine.tick(now)])
        heard = net.peer_view(B.instance, C.instance).heard
        if heard is not None and net.clock(B.instance) - heard > PROBE_INTERVAL + 10 * MILLISECOND:
            late_probes += 1

    assert wakeups[B.instance] < seconds * MAX_WAKEUPS_PER_SECOND
    assert wakeups[C.instance] < seconds * MAX_WAKEUPS_PER_SECOND
    assert late_probes == 0


def test_detector_sends_nothing_before_first_state_from_agent() -> None:
    detector = FailureDetector(b"s" * 8, 0)
    assert detector.tick(SECOND) == []
    assert detector.receive(Packet(Kind.BEAT, "a", "b", "c", b"x" * 8, 1), "a", KEY, 0) == []
    assert not detector.enforces_deadline


def test_agent_is_notified_after_one_and_five_missed_beats() -> None:
    net = Network(a=primary(), b=voter(B))
    net.run(1)
    net.cut_links = {(A.instance, B.instance)}
    machine = net.machines[B.instance]
    heard = net.peer_view(B.instance, A.instance).heard
    assert heard is not None

    # Record how many milliseconds after the last beat each notification comes. It may be up to two ticks late.
    notifications = []
    machine.changed = False
    while net.now < 103 * SECOND:
        net.run(0.02)
        if machine.changed:
            notifications.append(round((net.clock(B.instance) - heard) / MILLISECOND))
            machine.changed = False
    assert len(notifications) == 2
    assert 300 <= notifications[0] <= 340
    assert 1000 <= notifications[1] <= 1040


def test_voter_agent_is_notified_of_new_grant_but_not_of_extension() -> None:
    net = Network(a=primary(), b=voter(B), c=voter(C))
    notifications = []
    machine = net.machines[B.instance]
    for _ in range(50):
        machine.changed = False
        net.run(0.02)
        notifications.append(machine.changed and net.granted(B.instance) is not None)
    assert notifications.count(True) == 1

    net.machines[A.instance].apply(primary(epoch=4), net.clock(A.instance))
    machine.apply(voter(B, epoch=4), net.clock(B.instance))
    machine.changed = False
    net.run(0.3)
    assert machine.changed
    assert machine.view(1).granted_epoch == 4


def test_agent_is_notified_of_new_deadline_but_not_of_extension() -> None:
    """A new primary waits for its first deadline. After that, a beat needs no action from the agent."""
    net = Network(a=primary(), b=voter(), c=voter(C))
    machine = net.machines[A.instance]
    machine.changed = False
    net.run(0.02)
    assert machine.deadline is not None
    assert machine.changed

    machine.changed = False
    net.run(3)
    assert not machine.changed

    net.now += 3 * SECOND  # the machine was frozen: the deadline passed
    net.run(0.3)
    assert machine.changed


@settings(max_examples=150, deadline=None)
@given(st.integers(0, 2**32), st.integers(1, 2))
def test_k_grants_cover_the_deadline_under_any_network_fault(seed: int, k: int) -> None:
    """Packets are lost, doubled, delayed and reordered; voters promise and processes restart at any time."""
    random = Random(seed)
    net = Network(a=primary(k=k), b=voter(B), c=voter(C))
    in_flight: list[tuple[int, str, OutgoingPacket]] = []  # arrival time, sender, packet
    granted: dict[str, int] = {}  # each voter's latest expiry across restarts, which it must wait for
    # Each voter's latest expiry at the time of its promise, or None before it has promised.
    expiry_at_promise: dict[str, int | None] = {B.instance: None, C.instance: None}

    def post(origin: str, packets: list[OutgoingPacket]) -> None:
        for outgoing in packets:
            for _ in range(random.choice(PACKET_COPIES)):
                delay = random.choice(PACKET_DELAYS_MS) * MILLISECOND
                in_flight.append((net.now + delay, origin, outgoing))

    for _ in range(400):
        # Send new packets, and deliver those that are due.
        net.now += 10 * MILLISECOND
        for instance, machine in net.machines.items():
            post(instance, machine.tick(net.clock(instance)))
        arrived = [item for item in in_flight if item[0] <= net.now]
        in_flight = [item for item in in_flight if item[0] > net.now]
        for _, origin, outgoing in arrived:
            answers = net.machines[outgoing.address].receive(outgoing.packet, origin, KEY, net.clock(outgoing.address))
            until = net.granted(outgoing.address)
            if until is not None:
                granted[outgoing.address] = max(until, granted.get(outgoing.address, 0))
            post(outgoing.address, answers)

        # Occasionally restart a process, or let a voter promise a higher epoch.
        if random.random() < RESTART_PROBABILITY:
            member = random.choice([A, B, C])
            state = net.machines[member.instance].state
            assert state is not None
            net.start(state)
        if random.random() < PROMISE_PROBABILITY:
            member = random.choice([B, C])
            if expiry_at_promise[member.instance] is None:
                net.machines[member.instance].apply(voter(member, sequence=2, promised=9), net.clock(member.instance))
                expiry_at_promise[member.instance] = granted.get(member.instance, 0)

        # At least k grants last until the deadline, and no grant is extended after a promise.
        deadline = net.deadline()
        if deadline is not None:
            assert sum(1 for until in granted.values() if until >= deadline) >= k
        for instance, limit in expiry_at_promise.items():
            if limit is not None:
                assert granted.get(instance, 0) <= limit
