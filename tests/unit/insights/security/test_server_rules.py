"""The security rules for states that a local test server cannot have."""

from __future__ import annotations

import pytest

from matriarch.insights.security import database_rules, server_rules
from matriarch.insights.security.facts import PlainSessions, ServerSettings
from matriarch.postgres.minimum_versions import MINIMUM_MINORS


@pytest.mark.parametrize(
    ("number", "expected", "noted"),
    [
        (130022, ["unsupported-version"], 0),
        (170005, ["outdated-version"], 0),
        (170000 + MINIMUM_MINORS[17], [], 0),
        (170099, [], 0),
        (990001, [], 1),
    ],
)
def test_versions(number, expected, noted):
    notes = []
    assert [f.id for f in server_rules.outdated_version(ServerSettings(number, True, "*"), notes)] == expected
    assert len(notes) == noted


@pytest.mark.parametrize(
    ("addresses", "expected"), [("*", ["critical"]), ("localhost, 10.0.0.1", ["critical"]), ("::1", ["info"]), ("", [])]
)
def test_a_server_without_tls_is_critical_if_the_network_reaches_it(addresses, expected):
    assert [f.severity for f in server_rules.tls_disabled(ServerSettings(170012, False, addresses))] == expected


def test_a_remote_session_without_tls_is_a_warning():
    assert [f.severity for f in server_rules.plain_sessions([PlainSessions("app", "10.0.0.7", 2)])] == ["warning"]


@pytest.mark.parametrize(
    ("name", "packaged", "installed", "expected"),
    [
        ("pglogical", "2.4.5", "2.4.5", ["outdated-pglogical"]),
        ("pglogical", "2.4.8", "2.4.5", []),
        ("pglogical", "2.4.10", "2.4.10", []),
        ("vector", "0.8.0.google-3", "0.8.0", ["outdated-vector"]),
        ("vector", "0.8.7", "0.8.0", []),
        ("pg_partman", "5.5.0", "5.2.4", ["outdated-pg-partman"]),
        ("pg_partman", "5.5.0", "5.5.0", []),
        ("citext", "1.0", "1.0", []),
    ],
)
def test_extension_versions(name, packaged, installed, expected):
    assert [f.id for f in database_rules.outdated_extensions("app", [(name, packaged, installed)])] == expected
