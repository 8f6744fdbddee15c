"""Carry out the annotation `matriarch.dev/sync`, with its progress in `status.sync`.

`decide/cluster/replica_sync.py` describes the steps. Removing the annotation cancels the request and clears the status.
"""

from __future__ import annotations

import logging
from dataclasses import replace

from matriarch.common.errors import MatriarchError
from matriarch.common.text_limits import MAX_SHORT_TEXT, MAX_STATUS_TEXT
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.decide.cluster import replica_sync as rules
from matriarch.decide.cluster.replica_sync import Sync, SyncFacts
from matriarch.decide.objects import annotations_of, parse_time, rfc3339, status_of, without_none
from matriarch.kube.client import Object
from matriarch.postgres.lsn import format_lsn, parse_lsn
from matriarch.resources import names

POLL_SECONDS = 1.0

log = logging.getLogger(__name__)


async def advance_sync(view: ClusterView, env: Env) -> Object | None:
    """Take the next step of the requested synchronization, and return `status.sync`."""
    request = annotations_of(view.resource).get(names.SYNC, "")[:MAX_SHORT_TEXT]
    if not request:
        return None
    sync = _load(view, request)
    sync = rules.advance(sync, _facts(view, sync.instance), view.now)
    if rules.needs_reconnect(sync):
        sync = replace(sync, reconnected=await _reconnect(view, env, sync.instance))
    status = {
        "request": sync.request,
        "state": sync.state,
        "message": sync.message[:MAX_STATUS_TEXT],
        "deadline": rfc3339(sync.deadline),
        "primary": sync.primary,
        "targetLsn": format_lsn(sync.target_lsn) if sync.target_lsn is not None else None,
        "reconnected": sync.reconnected,
    }
    return without_none(status)


def shorten_requeue_delay(view: ClusterView, requeue: float | None) -> float | None:
    """Shorten the seconds until the next reconcile while a synchronization is running."""
    if view.sync is None or view.sync["state"] != "running":
        return requeue
    return POLL_SECONDS if requeue is None else min(requeue, POLL_SECONDS)


def _load(view: ClusterView, request: str) -> Sync:
    saved = status_of(view.resource).get("sync") or {}
    deadline = parse_time(saved.get("deadline"))
    if saved.get("request") != request or deadline is None:
        return Sync(request, view.now + rules.TIMEOUT)
    return Sync(
        request,
        deadline,
        state=saved.get("state") or "running",
        message=saved.get("message") or "",
        primary=saved.get("primary"),
        target_lsn=parse_lsn(saved["targetLsn"]) if saved.get("targetLsn") else None,
        reconnected=bool(saved.get("reconnected")),
    )


def _facts(view: ClusterView, name: str) -> SyncFacts:
    facts = view.facts
    instance = facts.get(name)
    agent = instance.agent if instance is not None else None
    status = view.answers.get(name) or {}
    return SyncFacts(
        replicas=frozenset(facts.desired.instances) - {facts.holder, *view.blueprint.defaults.delays},
        primary=facts.holder,
        primary_lsn=facts.primary_agent.lsn if facts.serving and facts.primary_agent else None,
        replayed_lsn=agent.replayed_lsn if agent is not None else 0,
        streaming=status.get("streaming") is True,
        cloning=status.get("state") == "cloning",
        detail=agent.reason if agent is not None else "its agent does not respond",
    )


async def _reconnect(view: ClusterView, env: Env, name: str) -> bool:
    """Ask the replica's agent to reconnect, and return whether it did. The next reconcile retries a failure."""
    instance = view.facts.get(name)
    credentials = view.agent_credentials
    if instance is None or instance.agent is None or instance.pod is None or credentials is None:
        return False
    try:
        await env.agents.reconnect(credentials, name, instance.pod.ip)
    except MatriarchError as error:
        log.info("%s cannot reconnect yet: %s", name, error)
        return False
    return True
