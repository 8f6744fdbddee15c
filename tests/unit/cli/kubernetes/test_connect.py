"""Which clusters `connect` and `psql` refuse, and how credentials reach a client."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from matriarch.cli.kubernetes.connect import Login, psql_environment, require_server
from matriarch.common.errors import Refused

HIBERNATED = {"conditions": [{"type": "Hibernated", "status": "True"}]}
FOLLOWING = {"replica": {"designatedPrimary": "orders-1"}}


@pytest.mark.parametrize(
    ("spec", "status", "replica", "reason"),
    [
        ({"engine": "sqlite"}, {}, False, "UnsupportedByEngine"),
        ({"hibernate": True}, HIBERNATED, False, "Hibernated"),
        ({"hibernate": False}, HIBERNATED, False, None),
        ({"instances": 1}, {}, True, "NoReplica"),
        ({"instances": 1}, FOLLOWING, False, "NoPrimary"),
        ({"instances": 1}, FOLLOWING, True, None),
    ],
)
def test_refusals(spec: dict[str, Any], status: dict[str, Any], replica: bool, reason: str | None) -> None:
    found = None
    try:
        require_server({"metadata": {"name": "orders"}, "spec": spec, "status": status}, replica=replica)
    except Refused as error:
        found = error.reason
    assert found == reason


def test_the_url_has_a_password_only_on_request() -> None:
    assert Login("app", "my db").url(7, None) == "postgresql://app@127.0.0.1:7/my%20db?sslmode=require"
    assert Login("app", "app", "a@/b").url(7, Path("/ca")).startswith("postgresql://app:a%40%2Fb@localhost:7/app?")


def test_psql_gets_the_password_in_a_private_file(tmp_path: Path) -> None:
    inherited = {
        "PGPASSWORD": "other",
        "PGHOSTADDR": "127.0.0.9",
        "PGSERVICE": "x",
        "PGSSLMODE": "disable",
        "TZ": "UTC",
    }
    environment = psql_environment(inherited, Login("app", "shop", "a:b\\c", "CA"), 7, tmp_path)
    passwords = Path(environment["PGPASSFILE"])
    assert (passwords.read_text(), passwords.stat().st_mode & 0o777) == ("127.0.0.1:7:*:app:a\\:b\\\\c\n", 0o600)
    assert (environment["PGSSLMODE"], Path(environment["PGSSLROOTCERT"]).read_text()) == ("verify-ca", "CA")
    assert inherited.keys() & environment.keys() == {"PGSSLMODE", "TZ"}
