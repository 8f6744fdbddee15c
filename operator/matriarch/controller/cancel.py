"""Carry out the requests to cancel a statement, which `kube/cancel_requests.py` describes.

A request names one execution of one statement, so it is harmless if it is repeated or late.
"""

from __future__ import annotations

from functools import partial

import asyncpg
import msgspec

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller import sql
from matriarch.controller.env import Env
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.kube.cancel_requests import requests_of, write_request
from matriarch.kube.client import Object
from matriarch.reports.activity import STATEMENT_ID, Cancellation
from matriarch.resources.names import is_instance
from matriarch.sql.running_sessions import cancel_statement

KIND = "StatementCancel"
QUERY_TIMEOUT = 5.0  # seconds
KEEP_SECONDS = 60.0  # for an answer that the caller has not removed


@reconciles(KIND)
async def reconcile_cancel_requests(key: Key, env: Env) -> float | None:
    cluster = await env.kube.get("DatabaseCluster", key.namespace, key.name)
    if cluster is None or not (requests := requests_of(cluster)):
        return None
    for annotation, request in requests.items():
        answered_at = request.get("answeredAt")
        now = env.now().timestamp()
        if not isinstance(answered_at, float):
            await write_request(
                env.kube, cluster, annotation, await _answer(cluster, request, env) | {"answeredAt": now}
            )
        elif abs(now - answered_at) >= KEEP_SECONDS:
            await write_request(env.kube, cluster, annotation, None)
    return KEEP_SECONDS


async def _answer(cluster: Object, request: Object, env: Env) -> Object:
    try:
        result = await _cancel(cluster, str(request.get("instance")), str(request.get("id")), env)
    except (Refused, Unavailable) as error:
        return {"refused": isinstance(error, Refused), "reason": error.reason, "message": str(error)}
    await env.recorder.record(cluster, "StatementCancelled", result.message, kind="Normal")
    return dict(msgspec.to_builtins(result))


async def _cancel(cluster: Object, instance: str, statement_id: str, env: Env) -> Cancellation:
    metadata = cluster["metadata"]
    if not is_instance(metadata["name"], instance) or not STATEMENT_ID.fullmatch(statement_id):
        raise Refused("The request needs an instance of this cluster and a statement's ID.", reason="BadRequest")
    pod = await env.kube.get("Pod", metadata["namespace"], instance) or {}
    if not (address := (pod.get("status") or {}).get("podIP")):
        raise Unavailable(f"{instance} is not running.", reason="ClusterUnavailable")
    try:
        async with sql.connect(env, cluster, "postgres", address=address) as connection:
            return await cancel_statement(partial(connection.fetch, timeout=QUERY_TIMEOUT), instance, statement_id)
    except asyncpg.PostgresError as error:
        raise Unavailable(f"Cannot cancel on {instance}: {safe_error_text(error)}.") from error
