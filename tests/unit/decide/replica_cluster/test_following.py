"""The Lease of a replica cluster: bootstrap, promotion and demotion, none of which can be applied twice."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.pki import create_ca
from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.lease import LeaseState, Promotion
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.transitions import IllegalTransition, LeaseSnapshot, lease_event
from matriarch.decide.replica_cluster import following, token
from matriarch.decide.replica_cluster.site import MAX_SPENT_TOKENS, Site
from matriarch.decide.replica_cluster.token import Token
from matriarch.postgres.timeline import Switch, WalPosition

A, B, C = (Member(f"dr-{i}", f"{i}" * 12) for i in (1, 2, 3))
LINEAGE = (Switch(2, 1, 100),)
TOKEN = Token(system_identifier="7", timeline=2, lsn=500, claimed=4, cluster="prod/orders", nonce="n1")
TOKEN_TEXT = token.encode(TOKEN)
FOLLOWS = following.bootstrapped(following.initial("dr-1"), A, "7", LINEAGE, "n")
PRIMARY = LeaseState(
    epoch=5,
    holder=A,
    bootstrap="dr-1",
    mode="quorum",
    voters=(B, C),
    k=1,
    system_identifier="7",
    opened=True,
    lineage=LINEAGE,
    claimed=4,
)
tokens = st.builds(
    Token,
    system_identifier=st.just("7"),
    timeline=st.integers(1, 99),
    lsn=st.integers(0, 1 << 62),
    claimed=st.integers(1, 99),
    cluster=st.text(max_size=80),
    nonce=st.text(max_size=16),
    successor_host=st.text(max_size=80),
    successor_ca_ids=st.lists(st.text(max_size=16), min_size=1, max_size=3).map(tuple),
)


@given(tokens, st.data())
def test_token_tolerates_whitespace_and_rejects_truncation(original: Token, data: st.DataObject) -> None:
    text = token.encode(original)
    assert token.decode(f" {text[:20]}\n{text[20:]} ") == original
    assert token.digest(f"{text}\n") == token.digest(text)
    cut = data.draw(st.integers(0, len(text) - 1))
    with pytest.raises(ValueError, match=r"it is not a demotion token|checksum"):
        token.decode(text[:cut])


def test_cluster_is_identified_by_its_own_ca_and_not_by_a_public_bundle() -> None:
    first_ca, second_ca = (create_ca(name, "prod", datetime.now(UTC)).certificate for name in ("a", "b"))
    assert len(token.authorities(first_ca)) == 1
    assert token.authorities(first_ca.replace("\n", "\r\n")) == token.authorities(first_ca)
    assert set(token.authorities(first_ca + second_ca)) == {*token.authorities(first_ca), *token.authorities(second_ca)}
    assert token.authorities((first_ca + second_ca) * 2) == ()
    assert token.authorities("") == ()


def test_first_clone_bootstraps_a_cluster_without_a_primary() -> None:
    assert FOLLOWS.mode == "follow"
    assert (FOLLOWS.epoch, FOLLOWS.holder, FOLLOWS.timeline, FOLLOWS.claimed) == (1, A, 2, 2)
    assert FOLLOWS.voters == ()
    assert not FOLLOWS.opened
    with pytest.raises(ValueError, match="not the bootstrap instance"):
        following.bootstrapped(following.initial("dr-1"), B, "7", LINEAGE, "n")
    with pytest.raises(ValueError, match="epoch 0 of a replica"):
        following.bootstrapped(lease_changes.initial("dr-1"), A, "7", LINEAGE, "n")


def test_source_lineage_is_adopted_and_its_timelines_are_claimed() -> None:
    lineage = (*LINEAGE, Switch(9, 2, 300))
    assert (following.line_followed(FOLLOWS, lineage).timeline, following.line_followed(FOLLOWS, lineage).claimed) == (
        9,
        9,
    )
    reverted = following.line_followed(following.line_followed(FOLLOWS, lineage), LINEAGE)
    assert reverted.claimed == 9  # a timeline ID is never reused


def test_promotion_claims_a_timeline_above_the_source_and_starts_closed() -> None:
    promoted = following.promoted(FOLLOWS, 2, WalPosition(2, 620), "n", TOKEN_TEXT)
    assert (promoted.mode, promoted.holder, promoted.epoch, promoted.opened) == ("alone", A, 2, False)
    assert promoted.promoting == Promotion(5, 2, 620)
    assert promoted.site == Site("", (token.digest(TOKEN_TEXT),), "")


def test_forced_promotion_skips_timeline_ids_and_records_the_fork() -> None:
    promoted = following.promoted(FOLLOWS, 2, WalPosition(2, 620), "n", None)
    assert promoted.claimed == 2 + 1 + following.FORCED_GAP
    assert promoted.site is not None
    assert promoted.site.forced == "0/26C on timeline 2"
    assert promoted.site.spent == ()


def test_a_token_promotes_once() -> None:
    promoted = following.promoted(FOLLOWS, 2, WalPosition(2, 620), "n", TOKEN_TEXT)
    with pytest.raises(ValueError, match="only a replica cluster"):
        following.promoted(promoted, 3, WalPosition(2, 620), "n", TOKEN_TEXT)
    demoted = following.demoted(_settled(promoted), 9, replace(TOKEN, claimed=promoted.claimed, nonce="n2"), "n")
    with pytest.raises(ValueError, match="already used"):
        following.promoted(demoted, 10, WalPosition(5, 700), "n", TOKEN_TEXT)


def test_reverting_a_demotion_spends_its_token() -> None:
    demoted = following.demoted(PRIMARY, 6, TOKEN, "n")
    promoted = following.promoted(demoted, 7, WalPosition(2, 620), "n", None)
    assert promoted.site is not None
    assert token.digest(TOKEN_TEXT) in promoted.site.spent
    assert promoted.site.demoted == ""


def test_list_of_spent_tokens_is_bounded() -> None:
    state = replace(FOLLOWS, site=Site(spent=tuple(map(str, range(MAX_SPENT_TOKENS)))))
    promoted = following.promoted(state, 2, WalPosition(2, 620), "n", TOKEN_TEXT)
    assert promoted.site is not None
    assert len(promoted.site.spent) == MAX_SPENT_TOKENS
    assert promoted.site.spent[-1] == token.digest(TOKEN_TEXT)


def test_demotion_clears_the_voters_and_keeps_the_timelines() -> None:
    demoted = following.demoted(replace(PRIMARY, switchover_target=B), 6, TOKEN, "n")
    assert (demoted.mode, demoted.holder, demoted.voters, demoted.k, demoted.switchover_target) == (
        "follow",
        A,
        (),
        0,
        None,
    )
    assert (demoted.lineage, demoted.claimed, demoted.opened) == (PRIMARY.lineage, PRIMARY.claimed, False)
    assert demoted.site is not None
    assert token.decode(demoted.site.demoted) == TOKEN
    for wrong, error in (
        (replace(PRIMARY, promoting=Promotion(4, 2, 1)), "not recorded"),
        (replace(PRIMARY, claimed=5), "does not match"),
        (demoted, "only a primary"),
    ):
        with pytest.raises(ValueError, match=error):
            following.demoted(wrong, 9, TOKEN, "n")


def test_site_key_is_encoded_only_when_it_is_set() -> None:
    assert "site" not in lease_codec.encode(PRIMARY)
    demoted = following.demoted(PRIMARY, 6, TOKEN, "n")
    assert lease_codec.decode(lease_codec.encode(demoted)) == demoted
    assert '"site"' in lease_codec.encode(demoted)


def _settled(state: LeaseState) -> LeaseState:
    """Return the Lease after the promotion was recorded."""
    assert state.promoting is not None
    lineage = (*state.lineage, Switch(state.claimed, state.promoting.parent, state.promoting.lsn))
    return lease_changes.history_recorded(state, lineage)


PROMOTED = following.promoted(FOLLOWS, 2, WalPosition(2, 620), "n", TOKEN_TEXT)
DEMOTED = following.demoted(PRIMARY, 6, TOKEN, "n")


@pytest.mark.parametrize(
    ("before", "after", "event"),
    [
        (following.initial("dr-1"), replace(following.initial("dr-1"), bootstrap="dr-2"), "other"),
        (following.initial("dr-1"), FOLLOWS, "bootstrap"),
        (FOLLOWS, following.designated(FOLLOWS, B, 2, "n"), "designate"),
        (FOLLOWS, following.line_followed(FOLLOWS, (*LINEAGE, Switch(3, 2, 300))), "line"),
        (FOLLOWS, lease_changes.set_leaving(FOLLOWS, ["dr-3"]), "other"),
        (FOLLOWS, PROMOTED, "site-promote"),
        (PRIMARY, DEMOTED, "site-demote"),
        (PROMOTED, lease_changes.reclaimed(PROMOTED, [4], "n"), "reclaim"),
    ],
)
def test_each_lease_change_maps_to_its_event(before: LeaseState, after: LeaseState, event: str) -> None:
    assert lease_event(LeaseSnapshot.of(before), LeaseSnapshot.of(after)) == event


@pytest.mark.parametrize(
    ("before", "after", "error"),
    [
        (FOLLOWS, replace(PROMOTED, epoch=1), "within an epoch"),
        (PRIMARY, replace(DEMOTED, epoch=5), "within an epoch"),
        (FOLLOWS, replace(PROMOTED, holder=B), "changes its holder"),
        (PRIMARY, replace(DEMOTED, holder=B), "changes its holder"),
        (FOLLOWS, replace(PROMOTED, claimed=2), "claims a timeline"),
        (FOLLOWS, replace(PROMOTED, mode="quorum", voters=(B,), k=1), "promoted alone"),
        (PRIMARY, replace(DEMOTED, voters=(B,), k=1), "neither voters"),
        (PRIMARY, replace(DEMOTED, claimed=5), "changes the timelines"),
        (FOLLOWS, replace(FOLLOWS, holder=B), "two holders"),
        (FOLLOWS, replace(following.designated(FOLLOWS, B, 2, "n"), claimed=9), "changes the timelines"),
        (following.initial("dr-1"), replace(PROMOTED, epoch=1), "epoch 0 of a replica cluster"),
    ],
)
def test_illegal_lease_change_is_rejected(before: LeaseState, after: LeaseState, error: str) -> None:
    with pytest.raises(IllegalTransition, match=error):
        lease_event(LeaseSnapshot.of(before), LeaseSnapshot.of(after))
