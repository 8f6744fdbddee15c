"""Ask the poolers to pause their clients before the primary changes.

The primary does not wait longer for a pooler that fails to respond in time. Its clients then see the same interruption
as direct clients. Each pooler resumes by itself as soon as a primary accepts writes, or when its own timeout expires.
"""

from __future__ import annotations

import asyncio
import json
import logging
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

import aiohttp

from matriarch.common.connection_errors import connection_error_text
from matriarch.common.errors import MatriarchError

if TYPE_CHECKING:
    from matriarch.agent.instance import Instance

log = logging.getLogger(__name__)

PORT = 7443
RESPONSE_TIMEOUT = 0.5
"""Seconds allowed for the round trip."""
LONG_TRANSACTION = 0.25
"""Seconds after which a running transaction is expected to delay a pause."""


async def can_pause_last(instance: Instance) -> bool:
    """Return whether the write Service may move to a switchover's target before the poolers pause.

    A pooler that connects through the Service, as all of 0.7 do, would take the move for a failover. And the target
    holds new direct clients from the move on, so they would also wait for a long pooled transaction.
    """
    addresses = _addresses(instance)
    if instance.config is None or instance.config.pooler_pause is None or not addresses:
        return False
    responses = await _notify_poolers(instance, "route", {}, RESPONSE_TIMEOUT)
    if not all(response.get("direct") for response in responses):
        return False
    try:
        return not await instance.server.queries.has_long_transaction(addresses, LONG_TRANSACTION)
    except MatriarchError:
        return False


async def pause(instance: Instance) -> None:
    """Pause all poolers of the write Service. Return when they have paused or the timeout has expired."""
    wait = instance.config.pooler_pause if instance.config is not None else None
    if wait is not None:
        await _notify_poolers(instance, "pause", {"seconds": wait}, wait + RESPONSE_TIMEOUT)


async def resume(instance: Instance) -> None:
    """Resume the poolers after an aborted switchover that left this instance primary."""
    if instance.config is not None and instance.config.pooler_pause is not None:
        await _notify_poolers(instance, "resume", {}, RESPONSE_TIMEOUT)


def _addresses(instance: Instance) -> list[str]:
    return sorted({e.address for endpoints in instance.poolers.values() for e in endpoints if e.service == "rw"})


async def _notify_poolers(instance: Instance, what: str, body: dict[str, Any], timeout: float) -> list[dict[str, Any]]:
    """Return each pooler's response, which is empty if the request failed."""
    addresses = _addresses(instance)
    if not addresses:
        return []
    connector = aiohttp.TCPConnector(ssl=instance.peers.tls.client)
    async with aiohttp.ClientSession(connector=connector) as session:
        return await asyncio.gather(*(_notify_pooler(instance, session, a, what, body, timeout) for a in addresses))


async def _notify_pooler(
    instance: Instance, session: aiohttp.ClientSession, address: str, what: str, body: dict[str, Any], timeout: float
) -> dict[str, Any]:
    host = f"[{address}]" if ":" in address else address
    env = instance.env
    try:
        async with (
            asyncio.timeout(timeout),
            session.post(
                f"https://{host}:{PORT}/v1/{what}",
                json=body,
                server_hostname=f"{env.cluster}-pooler-rw.{env.namespace}.svc",
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=RESPONSE_TIMEOUT),
            ) as answer,
        ):
            if answer.status == HTTPStatus.NOT_FOUND:  # A pooler of 0.7 does not report its route.
                return {}
            response: dict[str, Any] = await answer.json(content_type=None)
            if answer.status != 200 or response.get("paused") is False:
                log.warning("pooler %s, %s: %s", address, what, json.dumps(response))
                return {}
            return response
    except (TimeoutError, OSError, ValueError, AttributeError, aiohttp.ClientError) as e:
        log.warning("pooler %s, %s: %s", address, what, connection_error_text(e))
        return {}
