"""Replica cluster decisions: the upstream, the choice of designated primary, and the conditions for promotion."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.ha import attach
from matriarch.decide.ha.election import LeaderLiveness, Voter, would_promise
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.role import RoleFacts, next_step
from matriarch.decide.replica_cluster import designation, promotion, source, token
from matriarch.decide.replica_cluster.designation import CANDIDATE_DELAY, REPLACE_AFTER
from matriarch.decide.replica_cluster.following import demoted, initial, promoted
from matriarch.decide.replica_cluster.promotion import PromotionRequest
from matriarch.decide.replica_cluster.site import Site
from matriarch.decide.replica_cluster.token import Token
from matriarch.postgres.timeline import Switch, WalPosition
from tests.unit.decide.replica_cluster.sample_leases import FOLLOWS, HERE, LINE, A, B, C

TOKEN = Token("7", 2, 500, 4, "prod/orders", "n1")
TEXT = token.encode(TOKEN)


# --- the step -----------------------------------------------------------------------------------------------------


def facts(**given_: object) -> RoleFacts:
    base = RoleFacts(
        instance="dr-1", me=A, data="standby", server="standby", lease=FOLLOWS, lease_fresh=True, system_identifier="7"
    )
    return replace(base, **given_)  # type: ignore[arg-type]


NEW = initial("dr-1")


@pytest.mark.parametrize(
    ("role_facts", "kind"),
    [
        pytest.param(facts(lease=NEW, me=None, data="none", server="stopped"), "clone-source", id="a new cluster"),
        pytest.param(facts(lease=NEW, data="broken", server="stopped"), "clone-source", id="the copy is damaged"),
        pytest.param(facts(lease=NEW, server="stopped"), "record-copy", id="copied, not recorded"),
        pytest.param(facts(lease=NEW, data="primary", server="stopped"), "wait", id="foreign data"),
        pytest.param(
            facts(lease=NEW, instance="dr-2", me=None, data="none", server="stopped"),
            "wait",
            id="another instance bootstraps",
        ),
        pytest.param(facts(server="stopped"), "start-standby", id="restarted"),
        pytest.param(facts(server="stopped", data="primary"), "start-standby", id="demoted, or an old primary"),
        pytest.param(
            facts(server="stopped", data="primary", authority=5), "start-standby", id="even after its own Lease update"
        ),
        pytest.param(facts(), "follow-source", id="designated"),
        pytest.param(facts(server="starting"), "follow-source", id="designated, not consistent yet"),
        pytest.param(facts(instance="dr-2", me=B), "follow", id="cascades"),
        pytest.param(facts(instance="dr-2", me=B, server="starting"), "follow", id="not consistent yet"),
        pytest.param(facts(instance="dr-2", me=None, data="none", server="stopped"), "clone", id="a new member"),
        pytest.param(
            facts(me=Member("dr-1", "other"), data="none", server="stopped"), "clone-source", id="its volume is new"
        ),
        pytest.param(facts(me=Member("dr-1", "other")), "take-place", id="new incarnation becomes designated again"),
        pytest.param(facts(me=Member("dr-1", "other"), server="stopped"), "take-place", id="before it is started"),
        pytest.param(facts(data="broken", server="stopped"), "clone-source", id="interrupted rewind"),
        pytest.param(facts(server="primary", data="primary"), "depose", id="running as primary"),
        pytest.param(facts(server="starting", data="primary"), "depose", id="starting as primary"),
        pytest.param(facts(system_identifier="8"), "wait", id="another system"),
    ],
)
def test_next_step_in_follow_mode(role_facts: RoleFacts, kind: str) -> None:
    assert next_step(role_facts).kind == kind


PRIMARY_STEPS = {"initialize", "record-bootstrap", "reclaim", "start-primary", "promote", "lead", "inherit"}


@given(
    st.builds(
        facts,
        me=st.sampled_from([None, A, B, Member("dr-1", "other")]),
        data=st.sampled_from(["none", "primary", "standby", "broken"]),
        server=st.sampled_from(["stopped", "starting", "primary", "standby"]),
        lease=st.sampled_from([NEW, FOLLOWS, replace(FOLLOWS, holder=B), replace(FOLLOWS, site=Site(TEXT))]),
        lease_fresh=st.booleans(),
        authority=st.integers(0, 6),
        fenced=st.integers(0, 6),
        promised=st.integers(0, 9),
        promise_heard=st.integers(0, 9),
        single=st.booleans(),
    )
)
def test_no_crash_makes_a_primary_of_a_replica_cluster(role_facts: RoleFacts) -> None:
    step = next_step(role_facts)
    assert step.kind not in PRIMARY_STEPS
    if role_facts.server == "primary":  # a stale copy of the Lease may predate this site's promotion, so it waits
        assert step.kind == "depose" or (step.kind == "wait" and not role_facts.lease_fresh)


def test_voter_never_promises_in_follow_mode() -> None:
    voter = Voter(B, FOLLOWS, 0, LeaderLiveness(now=10**12, started=0, gone=True))
    assert not would_promise(voter, 6).yes


# --- the source ---------------------------------------------------------------------------------------------------

SOURCE = source.SourceStatus("7", 2, LINE)
DEMOTED = replace(FOLLOWS, site=Site(demoted=TEXT))


@pytest.mark.parametrize(
    ("position", "lease", "status", "kind"),
    [
        pytest.param(HERE, FOLLOWS, SOURCE, "attach", id="the same timeline"),
        pytest.param(WalPosition(1, 90), FOLLOWS, SOURCE, "attach", id="before the fork"),
        pytest.param(WalPosition(1, 101), FOLLOWS, SOURCE, "rewind", id="a failover of the source left it ahead"),
        pytest.param(HERE, FOLLOWS, replace(SOURCE, system_identifier="8"), "wait", id="another database"),
        pytest.param(WalPosition(3, 700), FOLLOWS, SOURCE, "wait", id="an older server"),
        pytest.param(
            HERE,
            DEMOTED,
            source.SourceStatus("7", 5, (*LINE, Switch(5, 2, 620))),
            "attach",
            id="demoted, and the successor is the primary",
        ),
        pytest.param(
            HERE,
            DEMOTED,
            source.SourceStatus("7", 25, (*LINE, Switch(25, 2, 400))),
            "wait",
            id="successor was promoted by force",
        ),
        pytest.param(
            WalPosition(2, 390),
            DEMOTED,
            source.SourceStatus("7", 25, (*LINE, Switch(25, 2, 400))),
            "wait",
            id="forced, behind the fork: following would discard WAL that only the peers have",
        ),
        pytest.param(
            WalPosition(25, 450),
            DEMOTED,
            source.SourceStatus("7", 25, (*LINE, Switch(25, 2, 400))),
            "attach",
            id="forced, and this instance was re-cloned",
        ),
        pytest.param(
            WalPosition(5, 900),
            replace(DEMOTED, lineage=(*LINE, Switch(5, 2, 620)), claimed=5),
            source.SourceStatus("7", 18, (*LINE, Switch(18, 2, 400))),
            "wait",
            id="successor was lost, and a lagging site was promoted by force",
        ),
        pytest.param(
            WalPosition(5, 900),
            DEMOTED,
            source.SourceStatus("7", 6, (*LINE, Switch(5, 2, 620), Switch(6, 5, 800))),
            "rewind",
            id="source has all that this cluster wrote",
        ),
    ],
)
def test_designated_primary_attaches_rewinds_or_waits(
    position: WalPosition, lease: LeaseState, status: source.SourceStatus, kind: str
) -> None:
    verdict = source.verdict(position, lease, status, "7")
    assert verdict.kind == kind
    assert (kind == "attach") == (not verdict.why)


def test_replicas_follow_the_timeline_of_the_designated_primary() -> None:
    line = (*LINE, Switch(5, 2, 600))
    lease = replace(FOLLOWS, lineage=line, claimed=5)

    def kind(position: WalPosition) -> str:
        return attach.verdict(attach.AttachFacts(B, position, lease, promised=0)).kind

    assert kind(WalPosition(2, 600)) == "attach"
    assert kind(WalPosition(5, 700)) == "attach"
    assert kind(WalPosition(2, 601)) == "rewind"
    assert kind(WalPosition(6, 800)) == "wait"  # the timeline was streamed but is not in the Lease yet


# --- the designated primary ---------------------------------------------------------------------------------------

AT = {A: WalPosition(2, 100), B: WalPosition(2, 90), C: WalPosition(2, 95)}


def designated(me: Member, silent: int, **given_: object) -> bool:
    base = designation.DesignationFacts(me, FOLLOWS, silent, {B: AT[B], C: AT[C]})
    return designation.should_take_over(replace(base, **given_))  # type: ignore[arg-type]


def test_standby_with_the_most_wal_gets_the_first_turn() -> None:
    assert not designated(C, REPLACE_AFTER - 1)
    assert designated(C, REPLACE_AFTER)
    assert not designated(B, REPLACE_AFTER)
    assert designated(B, REPLACE_AFTER + CANDIDATE_DELAY)
    assert designated(B, REPLACE_AFTER, standbys={B: AT[B]})
    assert designated(B, REPLACE_AFTER, standbys={B: AT[C], C: AT[C]}, priorities={"dr-2": 101})


def test_ineligible_member_is_never_designated() -> None:
    late = 100 * REPLACE_AFTER
    assert not designated(A, late, standbys=AT)  # already the holder
    assert not designated(B, late, standbys={C: AT[C]})  # cannot follow
    assert not designated(B, late, lease=replace(FOLLOWS, leaving=("dr-2",)))
    assert not designated(B, late, lease=replace(FOLLOWS, mode="alone"))


@given(st.dictionaries(st.sampled_from([A, B, C]), st.builds(WalPosition, st.integers(1, 3), st.integers(0, 9))))
def test_one_standby_takes_over_first_and_all_eventually_may(at: dict[Member, WalPosition]) -> None:
    free = {m: p for m, p in at.items() if m != A}
    ready = [m for m in free if designated(m, REPLACE_AFTER, standbys=free)]
    assert len(ready) == (1 if free else 0)
    assert all(designated(m, REPLACE_AFTER + 2 * CANDIDATE_DELAY, standbys=free) for m in free)


# --- promotion ----------------------------------------------------------------------------------------------------

BY_TOKEN = PromotionRequest(enabled=False, token=TEXT)
FORCED = PromotionRequest(enabled=False, forced=True)
FOR_ONE = PromotionRequest(
    enabled=False,
    token=token.encode(replace(TOKEN, successor_host="dr-rw.example.com", successor_ca_ids=("old", "one"))),
)


def decide_promotion(**given_: object) -> promotion.PromotionDecision:
    base = promotion.PromotionFacts(FOLLOWS, BY_TOKEN, HERE, replayed=620)
    return promotion.verdict(replace(base, **given_))  # type: ignore[arg-type]


SPENT = replace(FOLLOWS, site=Site(spent=(token.digest(TEXT),)))


@pytest.mark.parametrize(
    ("given_", "kind", "fragment"),
    [
        ({}, "promote", "all WAL up to the demotion"),
        ({"request": FOR_ONE, "ca_ids": ("new", "one")}, "promote", "all WAL up to the demotion"),
        (
            {"request": FOR_ONE, "ca_ids": ("two",)},
            "refuse",
            "is for the cluster at dr-rw.example.com, which prod/ord",
        ),
        ({"request": FOR_ONE}, "refuse", "Set replica.promotion: forced"),
        ({"request": PromotionRequest(enabled=True, token=TEXT, forced=True)}, "none", ""),
        ({"lease": replace(FOLLOWS, mode="alone")}, "none", ""),
        ({"lease": initial("dr-1")}, "none", ""),
        ({"request": PromotionRequest(enabled=False)}, "refuse", "needs replica.promotionToken"),
        ({"request": PromotionRequest(enabled=False, token="orders")}, "refuse", "is not a demotion token"),
        ({"request": PromotionRequest(enabled=False, token=TEXT[:-1])}, "refuse", "checksum is wrong"),
        ({"lease": SPENT}, "refuse", "valid only once"),
        ({"lease": DEMOTED}, "refuse", "issued by this cluster"),
        ({"lease": replace(FOLLOWS, system_identifier="8")}, "refuse", "is a copy of 8"),
        ({"replayed": 500}, "wait", "waiting for the last write of prod/orders, at 0/1F4 on timeline 2"),
        ({"position": WalPosition(2, 400), "replayed": 400}, "wait", "replayed up to 0/190"),
        ({"position": WalPosition(1, 90), "replayed": 90, "lease": replace(FOLLOWS, lineage=())}, "wait", "waiting"),
        (
            {"position": WalPosition(3, 800), "lease": replace(FOLLOWS, lineage=(*LINE, Switch(3, 2, 620)))},
            "refuse",
            "from an older demotion",
        ),
        (
            {"position": WalPosition(3, 800), "lease": replace(FOLLOWS, lineage=(*LINE, Switch(3, 2, 300)))},
            "refuse",
            "from an older demotion",
        ),
        ({"request": FORCED, "lease": SPENT}, "promote", "forced at 0/26C on timeline 2: any later writes"),
        ({"request": FORCED, "lease": DEMOTED, "replayed": 0}, "promote", "missing from this cluster"),
    ],
)
def test_promotion_needs_a_valid_token_and_all_wal_unless_forced(
    given_: dict[str, object], kind: str, fragment: str
) -> None:
    found = decide_promotion(**given_)
    assert found.kind == kind
    assert fragment in found.why


def test_allowed_promotion_is_applied_only_once() -> None:
    for request in (BY_TOKEN, FORCED):
        found = decide_promotion(request=request)
        state = promoted(FOLLOWS, 6, HERE, "n", found.token)
        assert decide_promotion(lease=state, request=request).kind == "none"
        settled = replace(state, promoting=None, lineage=(*LINE, Switch(state.claimed, 2, 620)))
        own_token = Token("7", state.claimed, 900, state.claimed, "prod/dr", "n2")
        down = demoted(settled, 7, own_token, "n")
        repeated = decide_promotion(
            lease=down, request=BY_TOKEN, position=WalPosition(state.claimed, 950), replayed=950
        )
        assert repeated.kind == "refuse"


def test_replica_with_writes_lost_by_a_forced_promotion_is_not_rewound() -> None:
    """The designated primary was re-cloned, so the Lease now records the other lineage."""
    led = replace(DEMOTED, lineage=(*LINE, Switch(25, 2, 400)), claimed=25)
    for position, kind in ((HERE, "wait"), (WalPosition(25, 420), "attach")):
        assert attach.verdict(attach.AttachFacts(B, position, led, promised=0)).kind == kind
