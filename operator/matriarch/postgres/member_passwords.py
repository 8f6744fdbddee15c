"""The password file with which the members of a sharded cluster log in to each other.

`pg_read_all_data` can read every catalog, so user mappings, subscriptions and `pg_dist_authinfo` hold no password.
Each instance's agent writes this file beside the server's TLS key, and the server finds it through PGPASSFILE.
postgres_fdw and dblink do not let ordinary roles use such a file, unless a superuser allows that for a user mapping.
"""

from __future__ import annotations

import hmac

from matriarch.postgres.conninfo import pgpass_field

FILE_NAME = "members.pgpass"
FDW_LOGIN = "shard_access"


def derived_password(superuser_password: str) -> str:
    """Return the password on the shards of every role except the superuser and the owner."""
    return hmac.new(superuser_password.encode(), b"member password file", "sha256").hexdigest()


def render_for_fdw(superuser_password: str) -> str:
    return f"*:*:*:{FDW_LOGIN}:{derived_password(superuser_password)}\n"


def render_for_citus(superuser_password: str, owner: str, owner_password: str) -> str:
    """Citus connects as the client's role. The first matching line applies."""
    logins = [("postgres", superuser_password), (owner, owner_password)]
    lines = "".join(f"*:*:*:{pgpass_field(user)}:{pgpass_field(password)}\n" for user, password in logins)
    return f"{lines}*:*:*:*:{derived_password(superuser_password)}\n"
