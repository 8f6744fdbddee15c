"""Plan a switchover or a failover to a replica cluster, and the update of the clients' stable names. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from matriarch.common.errors import Refused
from matriarch.decide.recover.diagnosis import Cluster, Diagnosis, Peer, Request
from matriarch.decide.recover.steps import SPLIT_BRAIN, Action, Plan, RecoveryStep

_SERVICE_NAME = re.compile(r"[a-z]([-a-z0-9]{0,61}[a-z0-9])?")
_DNS_NAME = re.compile(r"([a-z0-9]([-a-z0-9]*[a-z0-9])?\.)+[a-z]([-a-z0-9]*[a-z0-9])?\.?")
_OUTDATED_SECRETS = (
    "Clients keep the generated passwords of the first site. Until you rotate them, the Secrets here may be outdated, "
    "and so may not work for Migrations and `matriarch connect` (docs/backup/second-site.md#passwords)."
)


def plan_switchover(request: Request, diagnosis: Diagnosis) -> Plan:
    """Plan a move that loses no writes. Whatever could block the promotion is refused before writes stop."""
    name = request.cluster
    cluster = _replica_cluster(request, diagnosis)
    peer = diagnosis.peer
    if peer is None or peer.cluster is None:
        raise Refused(
            f"{_describe(peer)} Check --from, --from-context and --from-namespace. If that site is lost, use "
            "`matriarch site failover`.",
            reason="SourceUnavailable",
        )
    source = peer.cluster
    old = peer.address.name
    _require_same_data(name, cluster, peer)
    if not source.has_source or not peer.trusts_successor:
        raise Refused(
            f"{old} is not prepared to follow {name}. Set its spec.replica.source to {name}, with a current copy of "
            f"the Secret {name}-replica-tls (docs/backup/second-site.md).",
            reason="SourceNotPrepared",
        )
    if not source.demoted and not (source.available and source.ready):
        raise Refused(f"{old} is not a ready primary cluster ({source.ready_reason}).", reason="SourceNotReady")
    if not source.demoted and not (cluster.follows_source and cluster.ready):
        raise Refused(f"{name} is not ready, or receives no WAL. See `matriarch status {name}`.", reason="NotFollowing")
    at_peer = {"peer": asdict(peer.address)}
    routing = _routing(request, diagnosis, cluster, at_peer)
    warnings = ["Writes stop from the demotion until the promotion. Pause any GitOps tool that manages spec.replica."]
    if cluster.password_sources:
        warnings.append(
            f"{name} applies its own spec.passwords when it is promoted. Check that clients have the passwords in "
            f"{' and '.join(cluster.password_sources)}."
        )
    return Plan(
        findings=(_describe(peer), f"{name} is a replica cluster of {cluster.replica_of}."),
        steps=(
            RecoveryStep(Action.SHARE_PASSWORD, name, at_peer),
            RecoveryStep(Action.DEMOTE_SITE, old, at_peer),
            RecoveryStep(Action.PROMOTE_WITH_TOKEN, name, at_peer),
            *routing,
            RecoveryStep(Action.AWAIT_FOLLOWING, old, at_peer),
        ),
        serving_cluster=name,
        since=diagnosis.now,
        warnings=tuple(warnings),
        follow_up=_follow_up(name, cluster, routed=bool(routing)),
        rto_objective=cluster.rto_objective or source.rto_objective,
        rpo_objective=cluster.rpo_objective or source.rpo_objective,
    )


def plan_failover(request: Request, diagnosis: Diagnosis) -> Plan:
    """Plan a forced promotion. It is refused while there is evidence that the first site works."""
    name = request.cluster
    cluster = _replica_cluster(request, diagnosis)
    peer = diagnosis.peer
    source = peer.cluster if peer is not None else None
    if cluster.streaming or (source is not None and source.available):
        evidence = f"{name} still streams from {cluster.replica_of}." if cluster.streaming else _describe(peer)
        raise Refused(f"{evidence} Use `matriarch site switchover`, which loses no writes.", reason="SourceAlive")
    at_peer = {"peer": asdict(peer.address)} if peer is not None and peer.answers else {}
    fence = []
    if peer is not None and source is not None:
        _require_same_data(name, cluster, peer)
        fence = [RecoveryStep(Action.FENCE_SITE, peer.address.name, at_peer)] if source.has_source else []
    routing = _routing(request, diagnosis, cluster, at_peer)
    last = f"after {cluster.last_commit}" if cluster.last_commit else f"that {name} has not received"
    follow_up = _follow_up(name, cluster, routed=bool(routing))
    follow_up += (_OUTDATED_SECRETS,)
    if not at_peer:
        follow_up += ("When the first site returns, demote it and redirect its clients (docs/backup/second-site.md).",)
    return Plan(
        findings=(
            f"{name} is a replica cluster of {cluster.replica_of}, and has no connection to it.",
            _describe(peer),
        ),
        steps=(*fence, RecoveryStep(Action.PROMOTE_SITE, name), *routing),
        serving_cluster=name,
        since=diagnosis.now,
        warnings=(SPLIT_BRAIN.format("the first site"), f"Commits {last} may be lost."),
        follow_up=follow_up,
        rto_objective=cluster.rto_objective,
        rpo_objective=cluster.rpo_objective,
    )


def _replica_cluster(request: Request, diagnosis: Diagnosis) -> Cluster:
    name = request.cluster
    cluster = diagnosis.cluster
    if cluster is None:
        raise Refused(
            f"There is no DatabaseCluster {name} here. Without a replica cluster, use `matriarch recover --scenario "
            "site --restore-file`.",
            reason="NotFound",
        )
    if not cluster.replica_of:
        raise Refused(
            f"{name} is not a replica cluster. Name the replica cluster that is to become primary. If there is none, "
            "run `matriarch recover --scenario site --restore-file` at the surviving site.",
            reason="NotReplicaCluster",
        )
    if cluster.hibernated:
        raise Refused(f"{name} is hibernated. Set spec.hibernate to false first.", reason="Hibernated")
    return cluster


def _require_same_data(name: str, cluster: Cluster, peer: Peer) -> None:
    if peer.cluster is not None and peer.cluster.uid == cluster.uid:
        raise Refused(f"--from, --from-context and --from-namespace lead to {name} itself.", reason="Usage")
    if peer.cluster is None or peer.cluster.system_identifier != cluster.system_identifier:
        raise Refused(f"{name} is not a copy of {peer.address.name}. Check --from.", reason="AnotherDatabase")


def _describe(peer: Peer | None) -> str:
    if peer is None:
        return "The first site was not named, so it was not contacted."
    name = f"{peer.address.namespace}/{peer.address.name}"
    if not peer.answers:
        return f"The Kubernetes API of {name} does not respond."
    if peer.cluster is None:
        return f"The DatabaseCluster {name} does not exist."
    return f"{name} accepts writes." if peer.cluster.available else f"{name} accepts no writes."


def _routing(
    request: Request, diagnosis: Diagnosis, cluster: Cluster, at_peer: Mapping[str, Any]
) -> list[RecoveryStep]:
    peer = diagnosis.peer
    source = peer.cluster if peer is not None and peer.cluster is not None else Cluster()
    service = request.client_service or cluster.client_service or source.client_service
    dns_name = (request.client_dns_name or cluster.client_dns_name or source.client_dns_name).lower()
    if (service and not _SERVICE_NAME.fullmatch(service)) or (dns_name and not _DNS_NAME.fullmatch(dns_name)):
        raise Refused("--service must be a name such as db, and --dns-name one such as db.example.com.", reason="Usage")
    if service in diagnosis.routed_services | (peer.routed_services if peer is not None else frozenset()):
        raise Refused(
            f"The Service {service} is not of type ExternalName. Choose another --service.", reason="NameTaken"
        )
    details = {"service": service, "dnsName": dns_name, **at_peer}
    return [RecoveryStep(Action.ROUTE_CLIENTS, request.cluster, details)] if service or dns_name else []


def _follow_up(name: str, cluster: Cluster, *, routed: bool) -> tuple[str, ...]:
    clients = f"Clients that verify the server need the CA in the Secret {cluster.app_secret}."
    return (
        clients if routed else f"Point the clients at {name}-rw or its pooler. {clients}",
        f"Check that {name} has backup stores and BackupSchedules, and update spec.replica in Git.",
    )


def external_name(host: str) -> str | None:
    """Return `host` as the target of an ExternalName Service, which must be a full DNS name. None for an address."""
    host = host.lower()
    if not _DNS_NAME.fullmatch(host):
        return None
    return f"{host}.cluster.local" if host.endswith(".svc") else host
