"""Which Secrets may be enforced after the promotion of a replica cluster."""

from dataclasses import replace

import pytest

from matriarch.decide.replica_cluster.site import Site
from matriarch.decide.role.promotion import agrees, last_promotion, login_in_use
from matriarch.postgres.scram import verifier

KNOWN = verifier("known", b"0" * 16)
OTHER = verifier("other", b"0" * 16)


def test_only_a_promotion_outdates_the_records():
    assert last_promotion(None) is None
    assert last_promotion(Site(demoted="token")) is None
    history = [Site(spent=("a",)), Site(spent=("a", "b")), Site(spent=("a", "b"), forced="3"), Site(forced="3")]
    assert len({last_promotion(site).id for site in history}) == len(history)
    for site in history:
        assert last_promotion(replace(site, demoted="token")) == last_promotion(site)


@pytest.mark.parametrize(
    ("verifiers", "previous", "expected"),
    [
        ({"app_login_a": KNOWN}, None, True),
        ({"app_login_a": KNOWN, "app": OTHER}, "app", True),
        ({"app_login_a": KNOWN, "app_login_b": OTHER}, "app", False),
        ({"app_login_a": KNOWN, "app_login_b": OTHER}, None, False),
        ({"app_login_a": OTHER}, None, False),
        ({"app_login_b": KNOWN}, "app_login_b", False),
        ({}, None, False),
    ],
)
def test_a_secret_agrees_if_it_would_change_no_password(verifiers, previous, expected):
    assert agrees("app_login_a", "known", verifiers, previous=previous) is expected


@pytest.mark.parametrize(
    ("verifiers", "expected"),
    [
        ({"app": OTHER}, "app"),
        ({"app_login_b": KNOWN}, "app_login_b"),
        ({"app": OTHER, "app_login_a": OTHER}, "app_login_a"),
        ({"app_login_a": OTHER, "app_login_b": KNOWN}, "app_login_a"),
    ],
)
def test_a_rotation_starts_from_the_newest_login(verifiers, expected):
    assert login_in_use("app", "app_login_b", "known", verifiers) == expected
