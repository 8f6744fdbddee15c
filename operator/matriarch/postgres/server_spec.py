"""How a Job reaches PostgreSQL. The field names are keys in Job payloads: do not rename them."""

from typing import Literal

from matriarch.common.records import Record

TLS_FOLDER = "/etc/matriarch/tls"

Prefer = Literal["standby", "primary", "any", "primary-only"]
"""The preferred server role. `primary-only` is for tasks that need every acknowledged commit: a standby may lag."""


class ServerSpec(Record, kw_only=True):
    """How to connect to PostgreSQL.

    Hosts are tried in order. `prefer` ranks them by role, and only `primary-only` excludes any. A backup uses hosts
    ("orders-ro", "orders-rw") and prefers "standby". A restore uses ("orders-rw",) and the user postgres.
    """

    hosts: tuple[str, ...]
    port: int = 5432
    user: str = "matriarch_backup"
    database: str = "postgres"  # for the first connection
    prefer: Prefer = "any"
    tls: str | None = TLS_FOLDER  # None disables TLS, for manual runs only
