"""Replay of transition logs: histories produced by the protocol are legal, and corrupted ones are rejected."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.decide.ha import lease_changes
from matriarch.decide.ha.lease import CleanStop, LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.transitions import (
    EVENTS,
    IllegalTransition,
    LeaseSnapshot,
    LoggedTransition,
    lease_event,
    parse,
    render,
)
from matriarch.postgres.timeline import Switch, WalPosition
from model.replay import MARK, Entry, read, replay

NAMES = ("a", "b", "c", "d")
MEMBERS = tuple(Member(n, f"{i}{i}{i}") for i, n in enumerate(NAMES))
END_OF_WAL = 7  # an arbitrary LSN
STEPS_PER_HISTORY = 60
SEEDS = st.integers(0, 1 << 32)

# The events of a replica cluster, and other events that the simulation need not produce.
SITE_EVENTS = {"attach-source", "designate", "line", "site-promote", "site-demote"}
RARE_EVENTS = {"bootstrap", "take-alone", "claim", "replace", "force", "other"}


class Simulation:
    """Members that follow the protocol's rules in an order drawn at random, and log as agents do."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.lease = replace(
            lease_changes.bootstrapped(lease_changes.initial("a"), MEMBERS[0], "7", "n"),
            mode="quorum",
            voters=MEMBERS[1:3],
            k=1,
            opened=True,
            revision=1,
        )
        self.version = 10  # the Lease's resourceVersion

        # The state of each member. `promised` and `fenced` are epochs, and `count` numbers its process's log lines.
        self.cached_leases = dict.fromkeys(MEMBERS, self.lease)
        self.versions = dict.fromkeys(MEMBERS, self.version)
        self.promised = dict.fromkeys(MEMBERS, 0)
        self.fenced = dict.fromkeys(MEMBERS, 0)
        self.role = dict.fromkeys(MEMBERS, "standby")
        self.role[MEMBERS[0]] = "primary"
        self.logged_role = dict.fromkeys(MEMBERS, "none")
        self.count = dict.fromkeys(MEMBERS, 0)

        self.logs: list[LoggedTransition] = []
        for member in MEMBERS:
            self.log_event(member, "start")

    def log_event(self, member: Member, event: str) -> None:
        snapshot = LeaseSnapshot.of(self.cached_leases[member])
        before = self.logged_role[member]
        self.logged_role[member] = self.role[member]
        self.count[member] = 1 if event == "start" else self.count[member] + 1
        self.logs.append(
            LoggedTransition(
                member=str(member),
                before=before,
                event=event,
                after=self.role[member],
                epoch=snapshot.epoch,
                holder=snapshot.holder,
                mode=snapshot.mode,
                voters=snapshot.voters,
                k=snapshot.k,
                claimed=snapshot.claimed,
                lineage=snapshot.lineage,
                heir=snapshot.heir,
                promised=self.promised[member],
                fenced=self.fenced[member],
                version=self.versions[member],
                revision=snapshot.revision,
                count=self.count[member],
            )
        )

    def write_lease(self, member: Member, state: LeaseState) -> None:
        self.lease = lease_changes.revised(self.lease, state)
        self.version += self.random.randint(1, 3)
        self.read_lease(member)

    def read_lease(self, member: Member) -> None:
        previous = self.cached_leases[member]
        self.cached_leases[member] = self.lease
        self.versions[member] = self.version
        if previous != self.lease:
            # A member cannot reconstruct the updates that it missed. Real agents log such a jump too.
            try:
                event = lease_event(LeaseSnapshot.of(previous), LeaseSnapshot.of(self.lease))
            except IllegalTransition:
                event = "other"
            self.log_event(member, event)

    def promise(self, member: Member, epoch: int) -> None:
        if epoch > self.promised[member]:
            self.promised[member] = epoch
            self.log_event(member, "promise")

    def step(self) -> None:
        """Try one random action. An action whose preconditions do not hold does nothing."""
        actions = (
            self.watch,
            self.watch,
            self.elect,
            self.reclaim,
            self.lead,
            self.change_voters,
            self.restart,
            self.attach,
            self.switch_over,
        )
        action = self.random.choice(actions)
        action()

    def watch(self) -> None:
        """Let one member read the Lease, and become a standby if it is not the holder."""
        member = self.random.choice(MEMBERS)
        self.read_lease(member)
        if self.role[member] == "primary" and self.lease.holder != member:
            self.role[member] = "stopped"
            self.log_event(member, "depose")
        if self.role[member] == "stopped" and self.lease.holder != member:
            self.role[member] = "standby"
            self.log_event(member, "start-standby")

    def elect(self) -> None:
        """Collect promises from some voters. With a quorum, one of them usually takes the Lease."""
        lease = self.lease
        standbys = [v for v in lease.voters if self.role[v] == "standby"]
        epoch = max(lease.epoch, *self.promised.values()) + 1
        self.random.shuffle(standbys)
        for voter in standbys[: self.random.randint(0, len(standbys))]:
            self.promise(voter, epoch)
        promisers = [v for v in standbys if self.promised[v] == epoch]
        if lease.mode == "alone" or len(promisers) < lease.election_quorum or self.random.random() < 0.2:
            return
        winner = self.random.choice(promisers)
        self.write_lease(
            winner, lease_changes.taken_over(lease, winner, epoch, WalPosition(lease.claimed, END_OF_WAL), f"n{epoch}")
        )

    def reclaim(self) -> None:
        """Let the holder move to an epoch above all promises."""
        holder = self.lease.holder
        assert holder is not None
        self.read_lease(holder)
        self.write_lease(holder, lease_changes.reclaimed(self.lease, self.promised.values(), f"r{self.version}"))
        self.promise(holder, self.lease.epoch)

    def lead(self) -> None:
        """Let the holder promote or start its server, if its Lease is current and it is neither fenced nor outvoted."""
        holder = self.lease.holder
        lease = self.lease
        assert holder is not None
        if (
            self.cached_leases[holder] != lease
            or self.promised[holder] > lease.epoch
            or self.fenced[holder] >= lease.epoch
        ):
            return
        if self.role[holder] == "standby" and lease.promoting is not None:
            self.role[holder] = "primary"
            self.log_event(holder, "promote")
            claim = lease.promoting
            line = (*lease.lineage, Switch(claim.timeline, claim.parent, claim.lsn))
            self.write_lease(holder, lease_changes.history_recorded(lease, line))
        elif self.role[holder] == "stopped":
            self.role[holder] = "primary"
            self.log_event(holder, "start-primary")

    def change_voters(self) -> None:
        """Let the primary change the mode, k, or one voter."""
        lease = self.lease
        holder = self.lease.holder
        assert holder is not None
        if self.role[holder] != "primary" or self.cached_leases[holder] != lease:
            return
        others = [m for m in MEMBERS if m != holder]
        member = self.random.choice(others)
        voters = set(lease.voters)
        if not lease.voters:
            mode = self.random.choice(("quorum", "quorum", "async"))
            self.write_lease(holder, lease_changes.set_voters(lease, mode, others[:2], 1 if mode == "quorum" else 0))
        elif self.random.random() < 0.2:
            mode = "async" if lease.mode == "quorum" else "quorum"
            self.write_lease(holder, lease_changes.set_voters(lease, mode, others[:2], 1 if mode == "quorum" else 0))
        elif lease.mode == "async":
            candidates = voters ^ {member}  # add the member, or remove it
            if candidates:
                self.write_lease(holder, lease_changes.set_voters(lease, "async", candidates, 0))
        elif self.random.random() < 0.2:
            self.write_lease(holder, lease_changes.set_voters(lease, "alone", (), 0))
        elif len(voters) > 1 and self.random.random() < 0.4:
            self.write_lease(holder, lease_changes.set_voters(lease, "quorum", voters, 2 if lease.k == 1 else 1))
        elif member in voters and len(voters) > lease.k:
            self.write_lease(holder, lease_changes.set_voters(lease, "quorum", voters - {member}, lease.k))
        elif member not in voters:
            self.write_lease(holder, lease_changes.set_voters(lease, "quorum", voters | {member}, lease.k))

    def restart(self) -> None:
        member = self.random.choice(MEMBERS)
        if self.role[member] == "primary":
            self.role[member] = "stopped"
        self.logged_role[member] = "none"
        self.log_event(member, "start")

    def attach(self) -> None:
        member = self.random.choice(MEMBERS)
        lease = self.cached_leases[member]
        if self.role[member] == "standby" and lease.holder != member and self.promised[member] <= lease.epoch:
            self.log_event(member, "attach")

    def switch_over(self) -> None:
        """Let the primary fence itself and name a target, which usually completes the switchover."""
        lease = self.lease
        holder = self.lease.holder
        assert holder is not None
        if self.role[holder] != "primary" or self.cached_leases[holder] != lease or not lease.voters:
            return
        self.role[holder] = "stopped"
        self.fenced[holder] = lease.epoch
        self.log_event(holder, "fence")
        target = self.random.choice(lease.voters)
        self.write_lease(
            holder, lease_changes.set_switchover_target(lease, target, CleanStop(lease.claimed, END_OF_WAL))
        )
        if self.role[target] == "standby" and self.random.random() < 0.7:
            epoch = max(self.lease.epoch, self.promised[target]) + 1
            self.promise(target, epoch)
            self.write_lease(
                target,
                lease_changes.complete_switchover(self.lease, epoch, WalPosition(self.lease.claimed, END_OF_WAL), "h"),
            )


def history(seed: int, steps: int = STEPS_PER_HISTORY) -> list[LoggedTransition]:
    simulation = Simulation(seed)
    for _ in range(steps):
        simulation.step()
    return simulation.logs


def entries(lines: list[LoggedTransition]) -> list[Entry]:
    return [Entry(line, "log", n) for n, line in enumerate(lines, start=1)]


@settings(max_examples=150, deadline=None)
@given(SEEDS)
def test_protocol_histories_are_legal(seed: int) -> None:
    assert replay(entries(history(seed))) == []


def test_the_histories_show_every_event_but_the_rare_ones() -> None:
    shown = {line.event for seed in range(80) for line in history(seed)}
    assert set(EVENTS) - shown <= RARE_EVENTS | SITE_EVENTS


# The Lease fields of a replica cluster.
FOLLOW = {"mode": "follow", "voters": (), "k": 0}


def life_of_a_replica_cluster() -> list[LoggedTransition]:
    """Return the log of a designation, a source failover, a local failover, a promotion and a demotion."""
    b_follows = {**FOLLOW, "holder": "b-2"}
    b_leads = {**b_follows, "mode": "alone"}
    return [
        line("a-1", "start", 1, before="none", **FOLLOW),
        line("b-2", "start", 1, before="none", **FOLLOW),
        line("a-1", "attach-source", 1, **FOLLOW),
        line("a-1", "line", 1, version=11, claimed=2, lineage=(2,), **FOLLOW),
        line("b-2", "designate", 2, claimed=2, lineage=(2,), **b_follows),
        line("b-2", "attach-source", 2, claimed=2, lineage=(2,), **b_follows),
        line("b-2", "promise", 2, claimed=2, lineage=(2,), promised=3, **b_follows),
        line("b-2", "site-promote", 3, claimed=9, lineage=(2,), promised=3, **b_leads),
        line("b-2", "promote", 3, after="primary", claimed=9, lineage=(2,), promised=3, **b_leads),
        line(
            "b-2",
            "history",
            3,
            before="primary",
            after="primary",
            version=31,
            claimed=9,
            lineage=(2, 9),
            promised=3,
            **b_leads,
        ),
        line(
            "b-2",
            "site-demote",
            4,
            before="primary",
            after="stopped",
            claimed=9,
            lineage=(2, 9),
            promised=3,
            **b_follows,
        ),
        line("b-2", "start-standby", 4, before="stopped", claimed=9, lineage=(2, 9), promised=3, **b_follows),
    ]


def test_the_life_of_a_replica_cluster_is_legal() -> None:
    lines = life_of_a_replica_cluster()
    assert replay(entries(lines)) == []
    assert {logged.event for logged in lines} >= SITE_EVENTS


@given(SEEDS)
@settings(max_examples=30, deadline=None)
def test_log_line_survives_a_round_trip(seed: int) -> None:
    for line in history(seed, 20):
        assert parse(render(line)) == line


def test_log_line_prefixes_are_ignored() -> None:
    lines = history(1, 20)
    log = [f"orders-1 2026-11-24 15:00:00,1 INFO {MARK}{render(line)}" for line in lines]
    assert [e.line for e in read("log", ["something else", f"{MARK}the Lease changed", *log])] == lines
    with pytest.raises(ValueError, match=r"log:1"):
        list(read("log", [f"{MARK}member=a-1 from=standby"]))


def line(member: str, event: str, epoch: int, **overrides: object) -> LoggedTransition:
    """Return a log line of a cluster with holder a-1 and voters b-2 and c-3."""
    base = LoggedTransition(
        member=member,
        before="standby",
        event=event,
        after="standby",
        epoch=epoch,
        holder="a-1",
        mode="quorum",
        voters=("b-2", "c-3"),
        k=1,
        claimed=1,
        lineage=(),
        heir="",
        promised=0,
        fenced=0,
        version=epoch * 10,
    )
    return replace(base, **overrides)  # type: ignore[arg-type]


TAKEOVER_BY_B = {"holder": "b-2", "voters": ("a-1", "c-3"), "claimed": 2}

# By name: a history that breaks a rule, and a fragment of the violation's message.
ILLEGAL_HISTORIES: dict[str, tuple[list[LoggedTransition], str]] = {
    "a promise is forgotten over a restart": (
        [line("b-2", "promise", 1, promised=2), line("b-2", "start", 1, before="none")],
        "goes back from 2 to 0",
    ),
    "a voter follows below its promise": (
        [line("b-2", "start", 1, promised=2), line("b-2", "attach", 1, promised=2)],
        "it promised epoch 2",
    ),
    "two holders of one epoch": (
        [
            line("b-2", "take", 2, promised=2, **TAKEOVER_BY_B),
            line("c-3", "take", 2, version=21, **{**TAKEOVER_BY_B, "holder": "c-3"}),
        ],
        "epoch 2 has two holders",
    ),
    "a takeover without a quorum": (
        [
            line("b-2", "start", 1),
            line("c-3", "start", 1),
            line("b-2", "promise", 1, promised=2),
            line("b-2", "take", 2, promised=2, **TAKEOVER_BY_B),
            line("c-3", "take", 2, **TAKEOVER_BY_B),
        ],
        "1 of 2 voters promised epoch 2, 2 are needed",
    ),
    "new voters are only those that answered": (
        [line("c-3", "start", 1), line("c-3", "take", 2, **{**TAKEOVER_BY_B, "voters": ("c-3",)})],
        "not (S + old holder)",
    ),
    "a winner claims no timeline": (
        [line("c-3", "start", 1), line("c-3", "take", 2, **{**TAKEOVER_BY_B, "claimed": 1})],
        "claimed no timeline",
    ),
    "two changes at once": (
        [line("a-1", "start", 1), line("a-1", "other", 1, version=11, voters=("b-2", "c-3", "d-4"), k=2)],
        "more than one change",
    ),
    "a start as primary after fenced": (
        [line("a-1", "start-primary", 1, before="stopped", after="primary", fenced=1)],
        "it is fenced",
    ),
    "a promotion that the Lease does not name": (
        [line("b-2", "promote", 1, after="primary")],
        "a-1 holds epoch 1",
    ),
    "a promotion below the own promise": (
        [line("a-1", "promote", 1, after="primary", promised=2)],
        "it promised epoch 2",
    ),
    "the epoch goes back": (
        [line("b-2", "reclaim", 2), line("b-2", "other", 1, version=30)],
        "goes back from epoch 2 to 1",
    ),
    "one version with two contents": (
        [line("b-2", "start", 1), line("c-3", "start", 1, k=2)],
        "version 10 of the Lease differs",
    ),
    "a primary in a replica cluster": (
        [line("a-1", "start-primary", 1, before="stopped", after="primary", **FOLLOW)],
        "a replica cluster has no primary",
    ),
    "a second stream from the source": (
        [line("b-2", "attach-source", 1, **FOLLOW)],
        "only the designated primary",
    ),
    "a source for a cluster that leads": ([line("a-1", "attach-source", 1)], "only the designated primary"),
    "a promotion by another member": (
        [
            line("a-1", "start", 1, **FOLLOW),
            line("b-2", "site-promote", 2, holder="b-2", claimed=9, **{**FOLLOW, "mode": "alone"}),
        ],
        "changes its holder",
    ),
    "an unknown event": ([line("b-2", "guess", 1)], "no event guess"),
}


@pytest.mark.parametrize("name", ILLEGAL_HISTORIES)
def test_illegal_history_is_detected(name: str) -> None:
    lines, fragment = ILLEGAL_HISTORIES[name]
    violations = replay(entries(lines))
    assert violations
    assert fragment in violations[0].why


@settings(max_examples=60, deadline=None)
@given(SEEDS, st.data())
def test_decreasing_promise_is_detected_in_any_history(seed: int, data: st.DataObject) -> None:
    lines = history(seed)
    indexes_with_promise = [n for n, logged in enumerate(lines) if logged.promised]
    index = data.draw(st.sampled_from(indexes_with_promise or [0]))
    chosen = lines[index]

    # A lower value is a decrease only if an earlier line of the member shows the same promise.
    earlier_promises = {logged.promised for logged in lines[:index] if logged.member == chosen.member}
    if not chosen.promised or chosen.promised not in earlier_promises:
        return
    changed = list(lines)
    changed[index] = replace(chosen, promised=chosen.promised - 1)
    assert replay(entries(changed))


@settings(max_examples=100, deadline=None)
@given(SEEDS, st.data())
def test_reset_resource_versions_are_not_a_violation(seed: int, data: st.DataObject) -> None:
    """The API server's store is restored from a backup, and the Lease is recovered from the members' copies."""
    lines = history(seed)
    since = data.draw(st.sampled_from([logged.version for logged in lines]))

    # Raise the versions up to that point, so that the later ones are lower.
    restored = [replace(logged, version=logged.version + (0 if logged.version > since else 1000)) for logged in lines]
    assert replay(entries(restored)) == []


def without_promises(lines: list[LoggedTransition], epoch: int) -> list[LoggedTransition]:
    """Return the same history without the promises for this epoch."""
    remaining = []
    promised = dict.fromkeys(map(str, MEMBERS), 0)
    count = dict.fromkeys(map(str, MEMBERS), 0)
    for logged in lines:
        if logged.promised == epoch and logged.event == "promise":
            continue
        if logged.promised != epoch:
            promised[logged.member] = logged.promised
        count[logged.member] = 1 if logged.event == "start" else count[logged.member] + 1
        remaining.append(replace(logged, promised=promised[logged.member], count=count[logged.member]))
    return remaining


@settings(max_examples=60, deadline=None)
@given(SEEDS)
def test_a_takeover_without_promises_is_found(seed: int) -> None:
    simulation = Simulation(seed)
    for _ in range(STEPS_PER_HISTORY):
        simulation.step()
    for member in MEMBERS:
        simulation.read_lease(member)  # otherwise the member's log could be incomplete
    switchovers = {logged.revision + 1 for logged in simulation.logs if logged.heir}  # switchovers need no promises
    takeovers = [
        logged
        for logged in simulation.logs
        if logged.event == "take" and logged.member == logged.holder and logged.revision not in switchovers
    ]
    if takeovers:
        violations = replay(entries(without_promises(simulation.logs, takeovers[-1].epoch)))
        assert violations  # illegal, or where a voter's agent restarted meanwhile, unknown


@settings(max_examples=300, deadline=None)
@given(SEEDS, st.data())
def test_lost_log_lines_are_not_a_violation(seed: int, data: st.DataObject) -> None:
    """Each member loses a range of lines. If that includes a process's first line, all earlier lines are lost too."""
    lines = history(seed)
    for member in map(str, MEMBERS):
        member_lines = [n for n, logged in enumerate(lines) if logged.member == member]
        bound = st.integers(0, len(member_lines))
        first, last = sorted(data.draw(st.tuples(bound, bound)))
        loses_process_start = any(lines[n].count == 1 for n in member_lines[first:last])
        resumes_mid_process = last < len(member_lines) and lines[member_lines[last]].count != 1
        if loses_process_start and resumes_mid_process:
            first = 0
        lost_lines = set(member_lines[first:last])
        lines = [logged for n, logged in enumerate(lines) if n not in lost_lines]
    assert [violation for violation in replay(entries(lines)) if not violation.missing] == []


def test_gaps_in_the_logs_are_reported() -> None:
    takeover = {**TAKEOVER_BY_B, "revision": 5}
    lines = [
        line("b-2", "start", 1, before="none", revision=4, count=1),
        line("c-3", "start", 1, before="none", revision=4, count=1),
        line("b-2", "promise", 1, promised=2, revision=4, count=2),
        line("b-2", "take", 2, promised=2, count=3, **takeover),
        line("b-2", "history", 2, version=30, promised=2, count=5, **{**takeover, "lineage": (2,), "revision": 8}),
    ]
    assert [(violation.missing, violation.why) for violation in replay(entries(lines))] == [
        (True, "whether c-3 promised epoch 2 is not in any log"),
        (True, "what it logged after log:4 is not here"),
        (True, "revisions 6 to 7 of the Lease are not in any log"),
    ]
