"""Clients that keep one login, and reach the primary site through the stable names `db` and `db-pooler`."""

from __future__ import annotations

import pytest

from dev.clients.kubectl import KubectlError, wait
from dev.clients.product import Cluster
from tests.e2e.inside import PodShell

Login = tuple[str, str]
TIMEOUT = 90


def login_in(site: Cluster, secret: str, username: str) -> Login:
    """Wait until the Secret has this user name, and return its login."""

    def read() -> Login | None:
        data = site.kubectl.secret(secret, site.namespace)
        return (username, data["password"]) if data["username"] == username else None

    return wait(f"{username} in {secret}", read, timeout=TIMEOUT)


def connect(site: Cluster, service: str, login: Login) -> bool:
    """Log in from inside the site, whose DNS resolves the stable names. Raises KubectlError if that fails."""
    url = f"postgresql://{login[0]}:{login[1]}@{service}.{site.namespace}.svc/app?sslmode=require&connect_timeout=10"
    return PodShell(site, "orders-1").run("psql", url, "-XAtc", "SELECT pg_is_in_recovery()") == "f"


def check_logins(site: Cluster, *logins: Login) -> None:
    for service in ("db", "db-pooler"):
        wait(f"the primary behind {service}", lambda name=service: connect(site, name, logins[0]), timeout=TIMEOUT)
        assert all(connect(site, service, login) for login in logins)


def check_refused(site: Cluster, login: Login) -> None:
    with pytest.raises(KubectlError, match="authentication failed"):
        connect(site, "db", login)
