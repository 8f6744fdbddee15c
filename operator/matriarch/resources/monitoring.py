"""Build what the monitor of a database Pod needs: its ports, its settings and the Secret that guards query text."""

from __future__ import annotations

from matriarch.postgres.monitoring import METRICS_PORT, QUERIES_PORT, TOKEN_KEY
from matriarch.resources import names, secrets
from matriarch.resources.blueprint import Blueprint, Object

# A Pod has these even while monitoring is off, so that switching it on restarts nothing.
PORTS: tuple[Object, ...] = (
    {"name": "metrics", "containerPort": METRICS_PORT, "protocol": "TCP"},
    {"name": "insights", "containerPort": QUERIES_PORT, "protocol": "TCP"},
)


def settings(b: Blueprint) -> Object:
    """Return the entry `monitoring` of the agents' configuration."""
    spec = b.cluster.spec.monitoring
    queries = [
        {"database": b.defaults.database, **query.model_dump(exclude_none=True)}
        for query in (spec.queries if spec else None) or ()
    ]
    return {"enabled": spec is None or spec.enabled is not False, "queries": queries}


def insights_secret(blueprint: Blueprint, token: str, authority: str) -> Object:
    """Build the Secret whose readers may see query text. `authority` verifies the monitors' certificates."""
    return secrets.certificate(
        blueprint, names.insights_secret(blueprint.name), {TOKEN_KEY: token, "ca.crt": authority}
    )
