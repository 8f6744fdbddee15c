"""Read the shipped Grafana dashboards."""

import json
from string import Template

from tests.monitoring.engine import FOLDER

DASHBOARDS = {path.name: json.loads(path.read_text()) for path in sorted((FOLDER / "grafana").glob("*.json"))}


def dashboard_queries(namespace: str, cluster: str) -> list[tuple[str, str]]:
    """Return the panel's title and the PromQL of every query, with Grafana's variables filled in."""
    variables = {"namespace": namespace, "cluster": cluster, "__rate_interval": "5m"}
    return [
        (panel["title"], Template(target["expr"]).substitute(variables))
        for dashboard in DASHBOARDS.values()
        for panel in dashboard["panels"]
        for target in panel.get("targets", ())
    ]
