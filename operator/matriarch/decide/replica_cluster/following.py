"""Changes to the Lease of a replica cluster. Its mode is `follow`, which has no writes, elections or voters.

The Lease holder is the designated primary. It streams from the source, and the other instances stream from it. Two
instances that both believe they have this role do no harm, because both only read, so a change of holder needs no
promises. Leaving and entering the mode must each happen exactly once, and each is a single compare-and-swap:

    mode follow, epoch e ── promoted ──▶ mode alone, epoch above e, a timeline number claimed
    alone or quorum, epoch e ── demoted ──▶ mode follow, epoch above e, the token of the clean stop
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from matriarch.decide.ha.lease import LeaseState, Promotion
from matriarch.decide.ha.lease_changes import initial as first
from matriarch.decide.ha.lease_changes import newest_switches
from matriarch.decide.ha.member import Member
from matriarch.decide.replica_cluster import token as tokens
from matriarch.decide.replica_cluster.site import MAX_SPENT_TOKENS, Site
from matriarch.decide.replica_cluster.token import Token
from matriarch.postgres.timeline import Switch, WalPosition

FORCED_GAP = 16
"""Timeline numbers that a forced promotion skips, in case the source is still alive and has failovers of its own."""


def initial(bootstrap: str) -> LeaseState:
    """Return the state at epoch 0, in which `bootstrap` may clone the source. A replica cluster never runs initdb."""
    return replace(first(bootstrap), mode="follow")


def bootstrapped(
    state: LeaseState, me: Member, system_identifier: str, line: Sequence[Switch], nonce: str
) -> LeaseState:
    """Start epoch 1 after the source was cloned. `line` is the timeline history of the clone."""
    _require(
        state.epoch == 0 and state.mode == "follow",
        "only epoch 0 of a replica cluster may be bootstrapped from a source",
    )
    _require(me.instance == state.bootstrap, f"{me.instance} is not the bootstrap instance {state.bootstrap}")
    begun = replace(state, epoch=1, holder=me, nonce=nonce, system_identifier=system_identifier)
    return line_followed(begun, line)


def line_followed(state: LeaseState, line: Sequence[Switch]) -> LeaseState:
    """Record the timeline history that the designated primary streams. Other instances compare theirs to it."""
    _require(state.mode == "follow", "only a replica cluster follows a source's timeline history")
    known = newest_switches(line)
    return replace(state, lineage=known, claimed=max(state.claimed, known[-1].timeline if known else 1))


def designated(state: LeaseState, member: Member, epoch: int, nonce: str) -> LeaseState:
    """Record a new designated primary after a failover or switchover."""
    _require(state.mode == "follow", "only a replica cluster has a designated primary")
    _require(epoch > state.epoch > 0, f"epoch {epoch} is not above {state.epoch}")
    _require(member != state.holder, f"{member} is already the designated primary")
    return replace(state, epoch=epoch, holder=member, nonce=nonce)


def promoted(state: LeaseState, epoch: int, position: WalPosition, nonce: str, token: str | None) -> LeaseState:
    """Promote the designated primary to a real primary.

    `position` is where its WAL ends after it was detached from its upstream. `token` is None for a forced promotion. As
    in a new cluster, clients are admitted once the requested number of replicas have caught up. The same
    compare-and-swap that uses the token marks it as spent, so it can never promote this cluster again.
    """
    _require(state.mode == "follow" and state.holder is not None, "only a replica cluster can be promoted")
    _require(epoch > state.epoch, f"epoch {epoch} is not above {state.epoch}")
    site = state.site or Site()
    _require(token is None or tokens.digest(token) not in site.spent, "the token was already used")
    used = (*site.spent, *(tokens.digest(t) for t in (token, site.demoted) if t))
    above = max(state.claimed, position.timeline, tokens.decode(token).claimed if token else 0)
    claim = above + 1 + (0 if token else FORCED_GAP)
    return replace(
        state,
        epoch=epoch,
        nonce=nonce,
        mode="alone",
        claimed=claim,
        promoting=Promotion(claim, position.timeline, position.lsn),
        opened=False,
        site=Site("", used[-MAX_SPENT_TOKENS:], "" if token else str(position)),
    )


def demoted(state: LeaseState, epoch: int, token: Token, nonce: str) -> LeaseState:
    """Record that the primary stopped cleanly at the position in `token`, and that the cluster takes no writes."""
    _require(state.mode != "follow" and state.holder is not None, "only a primary cluster can be demoted")
    _require(state.promoting is None, "a promotion is not recorded yet")
    _require(state.filling is None, "a restore is replacing the data")
    _require(epoch > state.epoch, f"epoch {epoch} is not above {state.epoch}")
    _require(token.claimed == state.claimed, "the token does not match the Lease's claimed timeline")
    return replace(
        state,
        epoch=epoch,
        nonce=nonce,
        mode="follow",
        voters=(),
        k=0,
        switchover_target=None,
        clean_stop=None,
        no_voters=False,
        wal=None,
        opened=False,
        site=replace(state.site or Site(), demoted=tokens.encode(token)),
    )


def _require(holds: bool, message: str) -> None:
    if not holds:
        raise ValueError(message)
