"""Token-based switchover between two sites, interrupted at random steps.

Each site has one instance. That is the hardest case, because the instance may start from its own copy of the Lease.
The simulated agents use the real decision functions. A Lease update may succeed without the writer's knowledge, be
applied late or be lost. Processes crash, and the API server becomes unavailable.

The invariants: there is at most one primary, it has every acknowledged write, and no token is used twice.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass, field

from hypothesis import example, given, settings
from hypothesis import strategies as st

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.lease_changes import claimed_again, history_recorded, reclaimed
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.role import RoleFacts, next_step
from matriarch.decide.ha.transitions import LeaseSnapshot, lease_event
from matriarch.decide.replica_cluster import following, promotion, source, token
from matriarch.decide.replica_cluster.promotion import PromotionRequest
from matriarch.postgres.timeline import Switch, WalPosition

CHECKPOINT = "checkpoint"
SYSTEM = "7"  # the system identifier of both sites
AFTER_ALL_TIMEOUTS = 1 << 60  # a clock reading at which no agent waits for a grace period
EVENTS_PER_RUN = 250
STEPS_TO_FINISH = 600

# Cumulative probabilities of the faults of a Lease update.
UPDATE_LOST_BELOW = 0.1
UPDATE_LATE_BELOW = 0.25
RESPONSE_LOST_BELOW = 0.45

COPY_SAVED_PROBABILITY = 0.8
UNCLEAN_STOP_PROBABILITY = 0.2
SWITCHOVER_PROBABILITY = 0.3


@dataclass
class Site:
    """One simulated site: its API server, its PostgreSQL server and its agent."""

    name: str
    lease: LeaseState  # in the API server
    wal: list[str]  # one string per record, so that the LSN is its length
    line: tuple[Switch, ...] = ()  # the timeline history
    server: str = "stopped"
    data: str = "primary"
    request: PromotionRequest = field(default_factory=lambda: PromotionRequest(enabled=False))
    api_available: bool = True
    cached_lease: LeaseState = field(init=False)  # in the agent's memory
    saved_lease: LeaseState = field(init=False)  # on its volume
    fresh: bool = True  # whether the agent has read the Lease since its start
    authority: int = 0  # the epoch that this agent process wrote itself
    fenced: int = 0  # the epoch that the volume records as fenced
    version: int = 1  # the Lease's resourceVersion
    work: Iterator[None] | None = None  # a running demotion or promotion, which a crash can end at each yield
    late_updates: list[tuple[int, LeaseState]] = field(default_factory=list)  # in flight, with their base versions
    promotions: list[str] = field(default_factory=list)  # the digests of the tokens used

    def __post_init__(self) -> None:
        self.cached_lease = self.lease
        self.saved_lease = self.lease

    @property
    def timeline(self) -> int:
        return self.line[-1].timeline if self.line else 1

    @property
    def position(self) -> WalPosition:
        return WalPosition(self.timeline, len(self.wal))


class World:
    """Two sites, their clients and their administrator. Site `a` starts as the primary, and `b` as its replica."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        primary_lease = LeaseState(1, Member("a-1", "x"), "a-1", mode="alone", system_identifier=SYSTEM, opened=True)
        replica_lease = following.bootstrapped(following.initial("b-1"), Member("b-1", "y"), SYSTEM, (), "n")
        self.a = Site("a", primary_lease, wal=["0"], authority=1)
        self.b = Site("b", replica_lease, wal=["0"], data="standby", request=PromotionRequest(enabled=True))
        self.acknowledged: list[str] = ["0"]
        self.serial = 0
        self.passed_tokens = [""]  # tokens already passed to the other site

    def other(self, site: Site) -> Site:
        return self.b if site is self.a else self.a

    # --- the API server -------------------------------------------------------------------------------------------

    def read(self, site: Site) -> None:
        """Refresh the agent's Lease. The copy on the volume is sometimes skipped, as after a crash."""
        if site.api_available:
            site.cached_lease = site.lease
            site.fresh = True
            if self.random.random() < COPY_SAVED_PROBABILITY:
                site.saved_lease = site.lease

    def swap(self, site: Site, base_version: int, updated: LeaseState) -> bool:
        """Compare and swap the Lease. Return True if the writer knows that the update was applied."""
        roll = self.random.random()
        if not site.api_available or roll < UPDATE_LOST_BELOW:
            return False
        if roll < UPDATE_LATE_BELOW:
            site.late_updates.append((base_version, updated))
            return False
        if not self.apply_update(site, base_version, updated) or roll < RESPONSE_LOST_BELOW:
            return False
        if updated.epoch > site.cached_lease.epoch:
            site.authority = updated.epoch
        self.read(site)
        return True

    def apply_update(self, site: Site, base_version: int, updated: LeaseState) -> bool:
        """Store the Lease unless it has changed since `base_version`. Return whether it was stored."""
        if base_version != site.version:
            return False
        event = lease_event(LeaseSnapshot.of(site.lease), LeaseSnapshot.of(updated))
        if event == "site-promote":
            site.promotions.append(token.digest(site.request.token))
        site.lease = updated
        site.version += 1
        return True

    # --- an agent -------------------------------------------------------------------------------------------------

    def step(self, site: Site) -> None:
        """Continue the agent's running demotion or promotion, or else carry out the step that `next_step` chooses."""
        if site.work is not None:
            if next(site.work, "end") == "end":
                site.work = None
            return
        self.read(site)
        lease = site.cached_lease
        facts = RoleFacts(
            instance=f"{site.name}-1",
            me=lease.holder,
            data=site.data,
            server=site.server,
            lease=lease,  # type: ignore[arg-type]
            lease_fresh=site.fresh,
            timeline=site.timeline,
            system_identifier=SYSTEM,
            authority=site.authority,
            fenced=site.fenced,
            single=True,
            now=AFTER_ALL_TIMEOUTS,
        )
        match next_step(facts).kind:
            case "lead":
                if lease.promoting is not None:
                    self.swap(site, site.version, history_recorded(site.lease, site.line))
                elif site.request.enabled and site.fresh and site.api_available:
                    site.work = self.demote(site)
            case "reclaim" if site.api_available:
                self.swap(site, site.version, reclaimed(site.lease, [], "n"))
            case "start-primary":
                site.server = "primary"
            case "start-standby":
                site.server = "standby"
                site.data = "standby"
            case "promote" if lease.promoting is not None and lease.promoting.timeline <= site.timeline:
                # The instance was promoted, then started as a standby from a copy of the Lease that predates that.
                self.swap(site, site.version, claimed_again(site.lease, lease.holder, site.position))  # type: ignore[arg-type]
            case "claim":
                self.swap(site, site.version, claimed_again(site.lease, lease.holder, site.position))  # type: ignore[arg-type]
            case "promote":
                assert lease.promoting is not None
                site.line = (*site.line, Switch(lease.promoting.timeline, site.timeline, len(site.wal)))
                site.server = "primary"
                site.data = "primary"
            case "depose":
                site.server = "stopped"
            case "follow-source":
                self.follow(site)
            case _:
                pass

    def demote(self, site: Site) -> Iterator[None]:
        """Stop the primary cleanly, record the fence, and publish a token in the Lease."""
        epoch = site.cached_lease.epoch
        site.authority = 0
        yield
        if site.server != "primary":
            return
        if self.random.random() < UNCLEAN_STOP_PROBABILITY:
            site.server = "stopped"  # not clean: no checkpoint, no token
            return
        site.wal.append(CHECKPOINT)
        site.server = "stopped"
        yield
        site.fenced = epoch
        yield
        base_version = site.version
        state = site.lease
        if not site.api_available or state.epoch != epoch:
            return
        self.serial += 1
        successor = self.other(site).name
        issued = token.Token(
            SYSTEM,
            site.timeline,
            len(site.wal) - 1,
            state.claimed,
            site.name,
            str(self.serial),
            successor,
            (successor,),
        )
        yield
        self.swap(site, base_version, following.demoted(state, epoch + 1, issued, "n"))

    def follow(self, site: Site) -> None:
        """Begin a promotion if one is due. Otherwise replicate at most one record from the other site."""
        if site.fresh and self.verdict(site).kind == "promote":
            site.work = self.promote(site)
            return
        upstream = self.other(site)
        if upstream.server == "stopped":
            return
        source_status = source.SourceStatus(SYSTEM, upstream.timeline, upstream.line)
        verdict = source.verdict(site.position, site.cached_lease, source_status, SYSTEM)
        assert verdict.kind != "rewind", "no WAL may be written after the token"
        if verdict.kind == "attach":
            if len(site.wal) < len(upstream.wal):
                site.wal.append(upstream.wal[len(site.wal)])
            site.line = tuple(s for s in upstream.line if s.lsn < len(site.wal))
            if site.api_available and site.cached_lease.lineage != site.line:
                self.swap(site, site.version, following.line_followed(site.lease, site.line))

    def verdict(self, site: Site) -> promotion.PromotionDecision:
        return promotion.verdict(
            promotion.PromotionFacts(site.cached_lease, site.request, site.position, len(site.wal), ca_ids=(site.name,))
        )

    def promote(self, site: Site) -> Iterator[None]:
        """Check the token against the current Lease, and claim a timeline."""
        yield
        base_version = site.version
        self.read(site)
        verdict = self.verdict(site)
        if not site.api_available or verdict.kind != "promote":
            return
        updated = following.promoted(site.lease, site.lease.epoch + 1, site.position, "n", verdict.token)
        yield
        self.swap(site, base_version, updated)

    # --- everything else ------------------------------------------------------------------------------------------

    def write(self, site: Site) -> None:
        if site.server == "primary":
            self.serial += 1
            site.wal.append(f"{site.name}{self.serial}")
            self.acknowledged.append(site.wal[-1])

    def crash(self, site: Site, *, server: bool) -> None:
        """Restart the agent, which keeps only what is on its volume. With `server`, PostgreSQL stops too."""
        site.work = None
        site.authority = 0
        site.cached_lease = site.saved_lease
        site.fresh = False
        if server:
            site.server = "stopped"

    def administer(self) -> None:
        """Follow the documented switchover: demote one site, then give its token to the other."""
        for local, remote in ((self.a, self.b), (self.b, self.a)):
            settled = local.lease.mode == "alone" and local.lease.promoting is None and local.server == "primary"
            can_switch = settled and remote.lease.mode == "follow" and not local.request.enabled
            if can_switch and self.random.random() < SWITCHOVER_PROBABILITY:
                local.request = PromotionRequest(enabled=True)
                remote.request = PromotionRequest(enabled=True)
            site = local.lease.site
            is_demoted = local.lease.mode == "follow" and local.request.enabled
            if is_demoted and site is not None and site.demoted not in self.passed_tokens:
                self.passed_tokens.append(site.demoted)
                remote.request = PromotionRequest(enabled=False, token=site.demoted)

    def check(self) -> None:
        primaries = [s for s in (self.a, self.b) if s.server == "primary"]
        assert len(primaries) <= 1, "two primaries"
        for site in primaries:
            assert set(self.acknowledged) <= set(site.wal), "an acknowledged write is missing"
        used = [*self.a.promotions, *self.b.promotions]
        assert len(used) == len(set(used)), "a token promoted twice"

    def random_event(self) -> None:
        """Apply one event, and check the invariants. At least half of all events are steps of an agent."""
        site = self.random.choice((self.a, self.b))
        match self.random.randrange(14):
            case 0:
                self.crash(site, server=False)
            case 1:
                self.crash(site, server=True)
            case 2:
                site.api_available = not site.api_available
            case 3 if site.late_updates:
                self.apply_update(site, *site.late_updates.pop(0))
            case 4 | 5:
                self.write(site)
            case 6:
                self.administer()
            case _:
                self.step(site)
        self.check()

    def run_without_faults(self) -> None:
        """Run the agents without crashes and outages. Single Lease updates may still fail."""
        for site in (self.a, self.b):
            site.api_available = True
            for base_version, updated in site.late_updates:
                self.apply_update(site, base_version, updated)
            site.late_updates.clear()
        for _ in range(STEPS_TO_FINISH):
            self.step(self.random.choice((self.a, self.b)))
            self.check()


@settings(max_examples=300, deadline=None)
@given(st.integers(0, 1 << 32))
@example(27396587)
@example(173615796)
@example(3838072098)
def test_site_switchover_is_safe_and_completes_despite_faults(seed: int) -> None:
    world = World(seed)
    for _ in range(EVENTS_PER_RUN):
        world.random_event()
    world.run_without_faults()

    # The requested switchover completes: the demoted site follows, and the site with the token is the primary.
    for site in (world.a, world.b):
        if site.request.enabled:
            assert site.lease.mode == "follow"
        elif site.lease.mode == "follow":
            assert world.other(site).lease.mode != "follow" or not site.request.token
        else:
            assert site.server == "primary"


def test_simulation_reaches_promotions() -> None:
    """Without promotions the test above would prove nothing."""
    promotions = 0
    for seed in range(60):
        world = World(seed)
        for _ in range(EVENTS_PER_RUN):
            world.random_event()
        promotions += len(world.a.promotions) + len(world.b.promotions)
    assert promotions > 20


def test_simulation_detects_a_missing_fence_record() -> None:
    """Run the same simulation with a faulty demotion that trusts the Lease copy on the volume."""

    class Mutant(World):
        def demote(self, site: Site) -> Iterator[None]:
            for _ in super().demote(site):
                site.fenced = 0
                yield

    def violates_invariant(seed: int) -> bool:
        world = Mutant(seed)
        try:
            for _ in range(400):
                world.random_event()
        except AssertionError:
            return True
        return False

    assert any(violates_invariant(seed) for seed in range(400))
