"""Write the status of a multi-primary or sharded cluster. Lag alone is written every `syncIntervalMilliseconds`."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.controller.cluster.status import own_fields, phase, write
from matriarch.controller.env import Env
from matriarch.controller.topology.journal import StoredJournal
from matriarch.controller.topology.view import TopologyView
from matriarch.decide.backup import recovery_point
from matriarch.decide.conditions import common_status
from matriarch.decide.objects import parse_time, rfc3339, status_of, without_none
from matriarch.decide.topology.links import link_condition, next_link_times
from matriarch.decide.topology.members import role_of, serves_clients
from matriarch.decide.topology.readiness import MemberFacts, TopologyFacts, topology_conditions
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.members import home_host
from matriarch.topology.engine import Outcome

_VOLATILE = frozenset(
    {
        "reportedAt",
        "recoverableUntil",
        "archivedUntil",
        "lsn",
        "lagBytes",
        "lagSeconds",
        "lagMilliseconds",
        "clockSkewMilliseconds",
    }
)


async def report(view: TopologyView, journal: StoredJournal, outcome: Outcome, env: Env) -> Verdict:
    """Write the status if it changed, and return the verdict."""
    blueprint = view.blueprint
    before = own_fields(status_of(view.resource))
    facts = TopologyFacts(
        members=tuple(_member_facts(view, name, state) for name, state in journal.members.items()),
        problems=tuple(
            Verdict(Readiness.STALLED if p.needs_user else Readiness.WORKING, p.reason, p.message[:2000])
            for p in outcome.problems
        ),
        warnings=tuple((warning.reason, warning.message) for warning in outcome.warnings),
        operation=journal.operation.type if journal.operation else None,
        progress=outcome.progress,
        hibernate=bool(blueprint.cluster.spec.hibernate),
        home=journal.state.get("reportedHome"),
    )
    verdict, desired = topology_conditions(facts)
    topology = _topology(view, journal, outcome, facts.members)
    if view.mode != "sharded":
        topology |= _writer_times(view, topology, facts)
        desired += filter(None, [None if facts.hibernate else link_condition(topology, view.now)])
    status = {
        **common_status(view.resource, phase(verdict), desired, view.now),
        **_from_members(view, facts.members, topology),
        "endpoints": {
            **({"home": home_host(blueprint.name, blueprint.namespace)} if view.multi_primary.home_writer else {}),
            "write": names.write_host(blueprint.name, blueprint.namespace),
            "read": names.read_host(blueprint.name, blueprint.namespace),
            "any": f"{blueprint.name}-r.{blueprint.namespace}.svc",
            "secret": blueprint.app_secret,
        },
        "topology": topology,
        "reportedAt": rfc3339(view.now),
    }
    reported = parse_time(before.get("reportedAt"))
    fresh = reported is not None and view.now - reported < timedelta(
        milliseconds=blueprint.defaults.sync_interval_milliseconds
    )
    ignored = _VOLATILE if fresh else frozenset({"reportedAt"})
    if _comparable(before, ignored) != _comparable(status, ignored):
        await write(view.resource, status, env)
    return verdict


def _member_facts(view: TopologyView, name: str, state: str) -> MemberFacts:
    """A lost shard's own advice is that for an ordinary cluster. `recovery/lost_members.py` reports it instead."""
    facts = view.member_facts(name, state)
    if view.mode == "sharded" and state != "Joining" and facts.verdict.reason == "DataMissing":
        return replace(facts, verdict=Verdict.working("DataMissing", "Its volumes are gone."))
    return facts


def _writer_statuses(view: TopologyView, members: tuple[MemberFacts, ...]) -> list[Object]:
    return [status_of(view.members.get(m.name)) for m in members if m.state not in ("Joining", "Removed")]


def _writer_times(view: TopologyView, topology: Object, facts: TopologyFacts) -> Object:
    """Return the fields of `status.topology` that say how much a restore of one writer has."""
    writers = _writer_statuses(view, facts.members)
    stored_until = min((writer.get("recoverableUntil", "") for writer in writers), default=None)
    archived_until = max((writer.get("recoveryWindow", {}).get("until", "") for writer in writers), default=None)
    links = () if facts.hibernate else topology.get("links", ())  # Stopped writers take no writes.
    times = next_link_times(status_of(view.resource).get("topology", {}), links, stored_until, view.now)
    return without_none({**times, "archivedUntil": archived_until or None})


def _from_members(view: TopologyView, members: tuple[MemberFacts, ...], topology: Object) -> Object:
    """Return the fields that an ordinary cluster has too. The instances are the coordinator's or one writer's."""
    statuses = {m.name: view.members.get(m.name, {}).get("status") or {} for m in members}
    first = statuses[members[0].name]
    serving = [statuses[m.name] for m in members if serves_clients(m.name, m.state)]
    shown = next((status for status in serving if "primary" in status), first)
    failovers = [status["lastFailoverAt"] for status in statuses.values() if "lastFailoverAt" in status]
    if view.mode == "sharded":
        recoverable_until = recovery_point.of_shards(status_of(view.resource))
    else:
        status = {**status_of(view.resource), "topology": topology}
        recoverable_until = recovery_point.of_writers(status, _writer_statuses(view, members))
    return without_none(
        {
            "recoverableUntil": recoverable_until,
            "instances": sum(status.get("instances", 0) for status in statuses.values()),
            "readyInstances": sum(status.get("readyInstances", 0) for status in statuses.values()),
            "primary": shown.get("primary") if serving else None,
            "instanceStatuses": shown.get("instanceStatuses"),
            "leadership": shown.get("leadership"),
            "effective": {**first["effective"], "mode": view.mode} if "effective" in first else None,
            "lastFailoverAt": max(failovers, default=None),
            **{key: first.get(key) for key in ("postgresVersion", "systemIdentifier", "volumeSize", "awaitsVolumes")},
        }
    )


def _topology(view: TopologyView, journal: StoredJournal, outcome: Outcome, members: tuple[MemberFacts, ...]) -> Object:
    links = [
        {
            "source": k.source,
            "target": k.target,
            "up": k.up,
            "lagBytes": k.lag_bytes,
            "lagMilliseconds": k.lag_milliseconds,
        }
        for k in outcome.links
    ]
    operation = journal.state.get("operation")
    return without_none(
        {
            "mode": view.mode,
            "engine": journal.state.get("engine"),
            "homeWriter": journal.state.get("reportedHome"),
            "members": [_member(view, member, outcome) for member in members],
            "links": [without_none(link) for link in links] or None,
            "operation": operation
            and without_none({**operation, "message": outcome.progress[:MAX_STATUS_TEXT] or None}),
        }
    )


def _member(view: TopologyView, member: MemberFacts, outcome: Outcome) -> Object:
    reported = outcome.members.get(member.name)
    return without_none(
        {
            "name": member.name,
            "cluster": member.cluster,
            "role": role_of(member.name),
            "state": "Leaving" if member.state == "Removed" else member.state,
            "ready": member.verdict.readiness is Readiness.READY,
            "primary": (view.members.get(member.name, {}).get("status") or {}).get("primary"),
            "buckets": reported and reported.buckets,
            "conflicts": reported and reported.conflicts,
            "clockSkewMilliseconds": reported and reported.clock_skew_milliseconds,
        }
    )


def _comparable(value: object, ignored: frozenset[str]) -> object:
    """Return a status without the ignored keys. Lists are sorted, because the API server reorders them."""
    if isinstance(value, dict):
        return {key: _comparable(item, ignored) for key, item in sorted(value.items()) if key not in ignored}
    return sorted((_comparable(item, ignored) for item in value), key=repr) if isinstance(value, list) else value
