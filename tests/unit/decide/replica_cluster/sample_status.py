"""Facts for the status of a replica cluster."""

from __future__ import annotations

from datetime import UTC, datetime

from matriarch.decide.cluster.facts import (
    Agent,
    Claim,
    ClusterSnapshot,
    DesiredCluster,
    Instance,
    Pod,
    SavedState,
    Site,
    Stream,
)
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.replica_cluster.following import bootstrapped, initial

NOW = datetime(2026, 1, 1, tzinfo=UTC)
A = Member("dr-1", "a")
B = Member("dr-2", "b")
FOLLOWS = bootstrapped(initial("dr-1"), A, "7", (), "n")
STREAMS = Site(streaming=True)


def instance(
    member: Member, *, site: Site | None = None, streams: tuple[Member, ...] = (), ready: bool = True
) -> Instance:
    return Instance(
        member.instance,
        "v1",
        Pod(f"uid-{member.instance}", "v1", running=True, ready=ready, node="n", ip="10.0.0.1"),
        Claim(f"claim-{member.instance}", 1),
        Agent(
            role="replica",
            state="running",
            ready=ready,
            incarnation=member.incarnation,
            site=site,
            streams=tuple(Stream(m.instance, m.incarnation, "streaming", 0) for m in streams),
        ),
    )


def facts(lease: LeaseState | None = FOLLOWS, site: Site | None = STREAMS, **desired: object) -> ClusterSnapshot:
    fields: dict[str, object] = {"number": 1, "storage": 1, "replica": True, "source": "orders-rw", **desired}
    return ClusterSnapshot(
        DesiredCluster("dr", ("dr-1", "dr-2"), **fields),  # type: ignore[arg-type]  # fields passed by name
        (instance(A, site=site, streams=(B,)), instance(B)),
        lease,
        memory=SavedState(holder="dr-1", system_identifier="7"),
    )
