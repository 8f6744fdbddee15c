"""Which lines of `spec.pgHba` are accepted. A real PostgreSQL loads the good ones in another test."""

from __future__ import annotations

import pytest

from matriarch.postgres.config.client_rules import normalize_rules
from matriarch.postgres.config.hba import render_hba
from tests.unit.postgres.config.samples import GOOD

TRUST = ["trust", "TRUST", '"trust"', 'tr"ust"', '""trust', "trust#", "trust,", "md5,trust", "255.0.0.0 trust"]
BAD = [
    *(f"host all all 10.0.0.0/8 {method}" for method in (*TRUST, "ident", "peer", "password", "ldap", "cert")),
    *(f"host all all all md5{end}host all all all trust" for end in ("\n", "\r", "\0", " # x\n", "\u2028", " \\")),
    *(f"{directive} /etc/passwd" for directive in ("include", "include_dir", "include_if_exists")),
    *(f"host all {user} all md5" for user in ("@users", "a,@b", '"/(.*"', "/x", "postgres", '"matriarch_backup"')),
    *(
        f"host all all {address} md5"
        for address in ("10.0.0.1", "10.0.0.0/33", "10/8", "a/8", "fe80::1%x/64", "1", "@f")
    ),
    "local all all md5",
    "host replication all all md5",
    "host all all md5",
    "host all, all all md5",
    'host "all all all md5',
    'host "" all all md5',
    "hostssl all all all cert map=agents",
    "hostssl all all all md5 clientcert=verify-ca",
]


def test_good_lines_are_normalized_and_comments_dropped() -> None:
    assert normalize_rules(["", "# office", *GOOD]) == tuple(GOOD.values())
    assert normalize_rules(GOOD.values()) == tuple(GOOD.values())


@pytest.mark.parametrize("line", BAD)
def test_a_bad_line_is_refused_by_its_number(line: str) -> None:
    with pytest.raises(ValueError, match=r"^line 2: "):
        normalize_rules(["host all all all md5", line])


def test_no_rule_opens_a_closed_connection_gate() -> None:
    assert render_hba(clients=False, client_rules=("host all all all md5",)) == render_hba(clients=False)
