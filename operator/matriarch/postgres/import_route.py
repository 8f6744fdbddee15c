"""What a pooler needs in order to forward its clients to the other side of an Import."""

from __future__ import annotations

import msgspec

from matriarch.common.records import SecretDocument

ROUTE_KEY = "route.json"
CLOSED_QUERY = """
SELECT EXISTS (
    SELECT FROM pg_catalog.pg_db_role_setting JOIN pg_catalog.pg_database d ON d.oid = setdatabase
    WHERE datname = $1 AND setrole = 0 AND 'matriarch.import_closed=on' = ANY (setconfig))
"""
"""The import changes this setting in the same transaction that closes or opens a database."""


class Route(SecretDocument):
    database: str
    """The name under which clients reach the imported database in the pooler's own cluster."""
    url: str
    """The other side."""
    ca: str
    owner: str
    """The application's login. If it has no password on the other side, it connects there as the URL's user."""
    passwords: dict[str, str] = msgspec.field(default_factory=dict)
    """The passwords on the other side, by role."""


def route_secret(cluster: str) -> str:
    return f"{cluster}-pooler-route"
