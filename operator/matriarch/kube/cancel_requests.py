"""Ask the controller to cancel a statement, through an annotation on the DatabaseCluster.

The API server thereby checks a write permission and audits the request, and the monitors stay read-only. Each request
has its own annotation. The controller adds the answer to it, and the caller removes it.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
import time
from collections.abc import Mapping
from typing import Any

import msgspec

from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.kube.client import Kube, Object
from matriarch.reports.activity import Cancellation

PREFIX = "cancel.matriarch.dev/"
ANSWER_SECONDS = 15.0
_ROUND_TRIPS = 8  # allowed in addition, for the controller's requests and the last poll


def requests_of(cluster: Mapping[str, Any]) -> dict[str, Object]:
    """Return the requests by annotation. A malformed one is empty."""
    requests: dict[str, Object] = {}
    for key, text in (cluster["metadata"].get("annotations") or {}).items():
        if key.startswith(PREFIX):
            requests[key] = {}
            with contextlib.suppress(ValueError, TypeError, RecursionError):
                requests[key] = {**json.loads(text)}
    return requests


async def write_request(kube: Kube, cluster: Object, key: str, request: Object | None) -> None:
    """Set the annotation, or remove it if `request` is None."""
    metadata = cluster["metadata"]
    annotations = {key: None if request is None else json.dumps(request)}
    await kube.patch(
        "DatabaseCluster", metadata["namespace"], metadata["name"], {"metadata": {"annotations": annotations}}
    )


async def request_cancel(kube: Kube, cluster: Object, instance: str, statement_id: str) -> Cancellation:
    """Wait for the controller's answer, and withdraw the request if none comes. Raises MatriarchError."""
    metadata = cluster["metadata"]
    key = PREFIX + secrets.token_hex(8)
    started = time.monotonic()
    await write_request(kube, cluster, key, {"instance": instance, "id": statement_id})
    limit = ANSWER_SECONDS + _ROUND_TRIPS * (time.monotonic() - started)
    response: Object = {}
    try:
        async with asyncio.timeout(limit):
            while "answeredAt" not in response:
                await asyncio.sleep(0.2)
                current = await kube.get("DatabaseCluster", metadata["namespace"], metadata["name"])
                response = requests_of(current or cluster).get(key, {})
    except TimeoutError:
        message = f"The operator did not answer within {limit:.0f} s. Check that it is running."
        raise Unavailable(message, reason="Timeout") from None
    finally:
        with contextlib.suppress(MatriarchError):  # The controller removes what is left.
            await write_request(kube, cluster, key, None)
    if "reason" in response:
        raise (Refused if response["refused"] else Unavailable)(response["message"], reason=response["reason"])
    return msgspec.convert(response, Cancellation)
