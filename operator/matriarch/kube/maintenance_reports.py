"""Read the report of a maintenance run from its ConfigMap."""

from __future__ import annotations

import json

from matriarch.common.errors import Refused
from matriarch.decide.maintenance.report import RunReport, parse_report
from matriarch.kube.client import Kube


async def read_report(kube: Kube, namespace: str, name: str) -> RunReport:
    """Raises Refused (NotFound) if the ConfigMap holds no valid report."""
    config_map = await kube.get("ConfigMap", namespace, name) or {}
    try:
        return parse_report(json.loads(config_map["data"]["report.json"]))
    except (KeyError, ValueError):
        raise Refused(f"The report in ConfigMap {name} was deleted or changed.", reason="NotFound") from None
