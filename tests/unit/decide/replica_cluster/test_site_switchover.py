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


@dataclass
class Site:
    """One simulated site.

    `wal` has one string per record, and the LSN is its length. `known` is the Lease in the agent's memory, and `copy`
    is the one on its volume.
    """

    name: str
    lease: LeaseState
    wal: list[str]
    line: tuple[Switch, ...] = ()
    server: str = "stopped"
    data: str = "primary"
    request: PromotionRequest = field(default_factory=lambda: PromotionRequest(enabled=False))
    api: bool = True
    known: LeaseState = None  # type: ignore[assignment]
    copy: LeaseState = None  # type: ignore[assignment]
    fresh: bool = True
    authority: int = 0
    fenced: int = 0
    version: int = 1
    work: Iterator[None] | None = None
    late: list[tuple[int, LeaseState]] = field(default_factory=list)
    promotions: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.known = self.copy = self.lease

    @property
    def timeline(self) -> int:
        return self.line[-1].timeline if self.line else 1

    @property
    def position(self) -> WalPosition:
        return WalPosition(self.timeline, len(self.wal))


class World:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        a = Member("a-1", "x")
        self.a = Site(
            "a", LeaseState(1, a, "a-1", mode="alone", system_identifier="7", opened=True), ["0"], authority=1
        )
        b = following.bootstrapped(following.initial("b-1"), Member("b-1", "y"), "7", (), "n")
        self.b = Site("b", b, ["0"], data="standby", request=PromotionRequest(enabled=True))
        self.acknowledged: list[str] = ["0"]
        self.serial = 0
        self.given = [""]  # tokens already passed to the other site

    def other(self, site: Site) -> Site:
        return self.b if site is self.a else self.a

    # --- the API server -------------------------------------------------------------------------------------------

    def read(self, site: Site) -> None:
        """Refresh the agent's Lease. The copy on the volume is sometimes skipped, as after a crash."""
        if site.api:
            site.known = site.lease
            site.fresh = True
            if self.random.random() < 0.8:
                site.copy = site.lease

    def swap(self, site: Site, base: int, updated: LeaseState) -> bool:
        """Compare and swap the Lease. Return True if the writer knows that the update was applied."""
        roll = self.random.random()
        if not site.api or roll < 0.1:
            return False
        if roll < 0.25:
            site.late.append((base, updated))
            return False
        if not self.land(site, base, updated) or roll < 0.45:
            return False
        if updated.epoch > site.known.epoch:
            site.authority = updated.epoch
        self.read(site)
        return True

    def land(self, site: Site, base: int, updated: LeaseState) -> bool:
        if base != site.version:
            return False
        event = lease_event(LeaseSnapshot.of(site.lease), LeaseSnapshot.of(updated))
        if event == "site-promote":
            site.promotions.append(token.digest(site.request.token))
        site.lease, site.version = updated, site.version + 1
        return True

    # --- an agent -------------------------------------------------------------------------------------------------

    def step(self, site: Site) -> None:
        if site.work is not None:
            if next(site.work, "end") == "end":
                site.work = None
            return
        self.read(site)
        lease = site.known
        facts = RoleFacts(
            instance=f"{site.name}-1",
            me=lease.holder,
            data=site.data,
            server=site.server,
            lease=lease,  # type: ignore[arg-type]
            lease_fresh=site.fresh,
            timeline=site.timeline,
            system_identifier="7",
            authority=site.authority,
            fenced=site.fenced,
            single=True,
            now=1 << 60,
        )
        match next_step(facts).kind:
            case "lead":
                if lease.promoting is not None:
                    self.swap(site, site.version, history_recorded(site.lease, site.line))
                elif site.request.enabled and site.fresh and site.api:
                    site.work = self.demote(site)
            case "reclaim" if site.api:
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
        epoch = site.known.epoch
        site.authority = 0
        yield
        if site.server != "primary":
            return
        if self.random.random() < 0.2:
            site.server = "stopped"  # not clean: no checkpoint, no token
            return
        site.wal.append(CHECKPOINT)
        site.server = "stopped"
        yield
        site.fenced = epoch
        yield
        base = site.version
        state = site.lease
        if not site.api or state.epoch != epoch:
            return
        self.serial += 1
        successor = self.other(site).name
        issued = token.Token(
            "7", site.timeline, len(site.wal) - 1, state.claimed, site.name, str(self.serial), successor, (successor,)
        )
        yield
        self.swap(site, base, following.demoted(state, epoch + 1, issued, "n"))

    def follow(self, site: Site) -> None:
        if site.fresh and self.verdict(site).kind == "promote":
            site.work = self.promote(site)
            return
        upstream = self.other(site)
        if upstream.server == "stopped":
            return
        source_status = source.SourceStatus("7", upstream.timeline, upstream.line)
        verdict = source.verdict(site.position, site.known, source_status, "7")
        assert verdict.kind != "rewind", "no WAL may be written after the token"
        if verdict.kind == "attach":
            if len(site.wal) < len(upstream.wal):
                site.wal.append(upstream.wal[len(site.wal)])
            site.line = tuple(s for s in upstream.line if s.lsn < len(site.wal))
            if site.api and site.known.lineage != site.line:
                self.swap(site, site.version, following.line_followed(site.lease, site.line))

    def verdict(self, site: Site) -> promotion.PromotionDecision:
        return promotion.verdict(
            promotion.PromotionFacts(site.known, site.request, site.position, len(site.wal), ca_ids=(site.name,))
        )

    def promote(self, site: Site) -> Iterator[None]:
        yield
        base = site.version
        self.read(site)
        verdict = self.verdict(site)
        if not site.api or verdict.kind != "promote":
            return
        updated = following.promoted(site.lease, site.lease.epoch + 1, site.position, "n", verdict.token)
        yield
        self.swap(site, base, updated)

    # --- everything else ------------------------------------------------------------------------------------------

    def write(self, site: Site) -> None:
        if site.server == "primary":
            self.serial += 1
            site.wal.append(f"{site.name}{self.serial}")
            self.acknowledged.append(site.wal[-1])

    def crash(self, site: Site, *, server: bool) -> None:
        site.work, site.authority, site.known, site.fresh = None, 0, site.copy, False
        if server:
            site.server = "stopped"

    def administer(self) -> None:
        """Follow the documented switchover: demote one site, then give its token to the other."""
        for local, remote in ((self.a, self.b), (self.b, self.a)):
            settled = local.lease.mode == "alone" and local.lease.promoting is None and local.server == "primary"
            if settled and remote.lease.mode == "follow" and not local.request.enabled and self.random.random() < 0.3:
                local.request = PromotionRequest(enabled=True)
                remote.request = PromotionRequest(enabled=True)
            site = local.lease.site
            if (
                local.lease.mode == "follow"
                and local.request.enabled
                and site is not None
                and site.demoted not in self.given
            ):
                self.given.append(site.demoted)
                remote.request = PromotionRequest(enabled=False, token=site.demoted)

    def check(self) -> None:
        primaries = [s for s in (self.a, self.b) if s.server == "primary"]
        assert len(primaries) <= 1, "two primaries"
        for site in primaries:
            assert set(self.acknowledged) <= set(site.wal), "an acknowledged write is missing"
        used = [*self.a.promotions, *self.b.promotions]
        assert len(used) == len(set(used)), "a token promoted twice"

    def random_event(self) -> None:
        site = self.random.choice((self.a, self.b))
        match self.random.randrange(14):
            case 0:
                self.crash(site, server=False)
            case 1:
                self.crash(site, server=True)
            case 2:
                site.api = not site.api
            case 3 if site.late:
                self.land(site, *site.late.pop(0))
            case 4 | 5:
                self.write(site)
            case 6:
                self.administer()
            case _:
                self.step(site)
        self.check()

    def run_without_faults(self) -> None:
        for site in (self.a, self.b):
            site.api = True
            for base, updated in site.late:
                self.land(site, base, updated)
            site.late.clear()
        for _ in range(600):
            self.step(self.random.choice((self.a, self.b)))
            self.check()


@settings(max_examples=300, deadline=None)
@given(st.integers(0, 1 << 32))
@example(27396587)
@example(173615796)
@example(3838072098)
def test_site_switchover_is_safe_and_completes_despite_faults(seed: int) -> None:
    world = World(seed)
    for _ in range(250):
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
    moved = 0
    for seed in range(60):
        world = World(seed)
        for _ in range(250):
            world.random_event()
        moved += len(world.a.promotions) + len(world.b.promotions)
    assert moved > 20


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
