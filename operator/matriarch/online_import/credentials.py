"""Decide which credentials a subscription takes over from a later command. Pure.

A subscription keeps the address, database and TLS settings with which it was created. A later command may reach the
publisher through a tunnel, or at an address that means another server to the subscriber.
"""

from __future__ import annotations

from collections.abc import Mapping

_SECRETS = ("password", "sslpassword", "oauth_client_secret", "scram_client_key", "scram_server_key")


def without_secrets(settings: Mapping[str, str]) -> dict[str, str]:
    return {key: value for key, value in settings.items() if key not in _SECRETS}


def with_credentials(stored: Mapping[str, str], given: Mapping[str, str], *, may_change_user: bool) -> dict[str, str]:
    """Return the `stored` libpq settings with the login of `given`, or unchanged if that login does not apply."""
    is_same_user = given.get("user") == stored.get("user")
    if not stored or not given.get("password") or not (is_same_user or may_change_user):
        return dict(stored)
    login = {key: given[key] for key in ("user", *_SECRETS) if key in given}
    return {**stored, **login}
