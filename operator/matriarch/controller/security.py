"""Audit the Kubernetes objects of a cluster. A Job audits the database itself, with `insights.security`."""

from __future__ import annotations

import aiohttp

from matriarch.common.connection_errors import connection_error_text
from matriarch.common.errors import Unavailable
from matriarch.controller.env import Env
from matriarch.controller.images import default_image
from matriarch.decide.security.rules import audit_objects
from matriarch.kube.client import Object
from matriarch.kube.security_facts import gather_security_facts
from matriarch.postgres.monitoring import METRICS_PORT
from matriarch.reports.audit import Audit

_TIMEOUT = aiohttp.ClientTimeout(total=10, connect=2)
_MAX_RESPONSE = 8 << 20  # bytes


async def audit_cluster(env: Env, cluster: Object) -> Audit:
    """Audit a cluster of either engine that has instances of its own. What cannot be read is in `not_checked`."""
    version = ((cluster.get("status") or {}).get("effective") or {}).get("version")
    image = default_image(env.settings, cluster, str(version)) or None
    with env.worker_slots.waiting():
        return audit_objects(await gather_security_facts(env.kube, cluster, _read_metrics, operator_image=image))


async def _read_metrics(pod: Object) -> str:
    address = (pod.get("status") or {}).get("podIP")
    if not address:
        raise Unavailable("the Pod is not running")
    host = f"[{address}]" if ":" in address else address
    url = f"http://{host}:{METRICS_PORT}/metrics"
    body = bytearray()
    try:
        async with aiohttp.request("GET", url, timeout=_TIMEOUT, allow_redirects=False, raise_for_status=True) as reply:
            async for chunk in reply.content.iter_any():
                body += chunk
                if len(body) > _MAX_RESPONSE:
                    raise Unavailable("the monitor's response is too long")
    except (aiohttp.ClientError, OSError) as error:
        raise Unavailable(f"the monitor is not reachable: {connection_error_text(error)}") from error
    return body.decode(errors="replace")
