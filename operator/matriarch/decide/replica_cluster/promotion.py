"""Decide whether a replica cluster may be promoted now, either with a token or by force.

A promotion with a token waits until the shutdown checkpoint that the token names is replayed. This cluster then has
every write of the demoted cluster, which can never write again. A forced promotion does not wait for the source, and
reports what may be lost. Each refusal explains what is wrong and what to do, and each wait names what it is waiting
for.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.replica_cluster import token as tokens
from matriarch.decide.replica_cluster.site import Site
from matriarch.postgres.lsn import format_lsn
from matriarch.postgres.timeline import WalPosition, follows


@dataclass(frozen=True, slots=True)
class PromotionRequest:
    """The promotion settings from the spec. `enabled` means that the cluster should be a replica cluster."""

    enabled: bool
    token: str = ""
    forced: bool = False


@dataclass(frozen=True, slots=True)
class PromotionFacts:
    """The state of the designated primary.

    `position` is the end of its WAL, and `replayed` is its replay LSN. `archive_blocker` is why the source's archive
    may hold more WAL than that. `ca_ids` identifies this cluster's CAs; see `Token.successor_ca_ids`.
    """

    lease: LeaseState
    request: PromotionRequest
    position: WalPosition
    replayed: int
    archive_blocker: str = ""
    ca_ids: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class PromotionDecision:
    """The outcome of a promotion request. `token` is None for a forced promotion."""

    kind: Literal["none", "promote", "wait", "refuse"]
    why: str = ""
    token: str | None = None


def verdict(facts: PromotionFacts) -> PromotionDecision:
    """Return what the designated primary should do about the promotion request."""
    if facts.lease.mode != "follow" or facts.lease.holder is None or facts.request.enabled:
        return PromotionDecision("none")
    if facts.request.forced and facts.archive_blocker:
        return PromotionDecision("wait", f"{facts.archive_blocker}; this cluster is at {facts.position}")
    if facts.request.forced:
        return PromotionDecision(
            "promote", f"forced at {facts.position}: any later writes on the source are missing from this cluster"
        )
    if not facts.request.token:
        return PromotionDecision(
            "refuse",
            "replica.enabled is false, but a promotion needs replica.promotionToken. Copy it from "
            "status.demotionToken of the former primary cluster. If that cluster is lost, promote with "
            "replica.promotion: forced",
        )
    return _by_token(facts)


def _by_token(facts: PromotionFacts) -> PromotionDecision:
    site = facts.lease.site or Site()
    try:
        token = tokens.decode(facts.request.token)
    except ValueError as e:
        return PromotionDecision(
            "refuse", f"replica.promotionToken: {e}; copy status.demotionToken of the demoted cluster again"
        )
    if tokens.digest(facts.request.token) in site.spent:
        return PromotionDecision(
            "refuse",
            f"the promotion token of {token.cluster} was already used, and is valid only once: demote the "
            "current primary cluster and use its new token",
        )
    if site.demoted and tokens.digest(facts.request.token) == tokens.digest(site.demoted):
        return PromotionDecision(
            "refuse",
            "the promotion token was issued by this cluster, and may have promoted another cluster: set "
            "replica.promotion: forced if you are sure that it did not",
        )
    if token.system_identifier != facts.lease.system_identifier:
        return PromotionDecision(
            "refuse",
            f"the promotion token is for database system {token.system_identifier}, but this cluster is a "
            f"copy of {facts.lease.system_identifier}: use the token of this cluster's source",
        )
    if token.successor_ca_ids and not set(token.successor_ca_ids) & set(facts.ca_ids):
        return PromotionDecision(
            "refuse",
            f"the promotion token is for the cluster at {token.successor_host}, which {token.cluster} now follows. "
            "Promote that cluster, because promoting this one could leave two primaries. Set "
            "replica.promotion: forced here only if that cluster is permanently lost and was never promoted, "
            f"or if it is this cluster and {token.cluster} has an outdated copy of its Secret",
        )
    if not follows(token.position, facts.position.timeline, facts.lease.lineage):
        if token.timeline > facts.position.timeline:
            return _behind(facts, token)
        return _stale(facts, token)
    if facts.position.timeline > token.timeline:
        return _stale(facts, token)  # a primary resumed writing after that demotion
    if facts.replayed <= token.lsn:
        return _behind(facts, token)
    return PromotionDecision(
        "promote", f"all WAL up to the demotion of {token.cluster} has been replayed", facts.request.token
    )


def _behind(facts: PromotionFacts, token: tokens.Token) -> PromotionDecision:
    return PromotionDecision(
        "wait",
        f"waiting for the last write of {token.cluster}, at {token.position}: replayed up to "
        f"{format_lsn(facts.replayed)}. If the source is permanently lost, promote with replica.promotion: forced",
    )


def _stale(facts: PromotionFacts, token: tokens.Token) -> PromotionDecision:
    return PromotionDecision(
        "refuse",
        f"the promotion token is from an older demotion: it names {token.position}, but this cluster is at "
        f"{facts.position}, so a primary has written since. Use the token of the current primary cluster",
    )
