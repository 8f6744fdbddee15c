"""When the primary's agent sets the owner's password, and what it reports for the Secret."""

from types import SimpleNamespace

import pytest

from matriarch.agent.config import ReplicaConfig
from matriarch.agent.primary.passwords import MountedPasswords, PasswordCheck, check_owner_password
from matriarch.decide.replica_cluster.site import Site
from matriarch.decide.role.promotion import OUTDATED, last_promotion
from matriarch.postgres.scram import verifier

PROMOTED = Site(forced="3")
RECORD = last_promotion(PROMOTED).id
SAME = verifier("mounted", b"0" * 16)
OTHER = verifier("other", b"0" * 16)
CONFIRMED = PasswordCheck(is_enforced=True, record=RECORD)


@pytest.mark.parametrize(
    ("site", "record", "replica", "stored", "expected"),
    [
        (None, None, {}, {"app": OTHER}, PasswordCheck(is_enforced=True)),
        (PROMOTED, RECORD, {}, {"app": OTHER}, PasswordCheck(is_enforced=True)),
        (PROMOTED, None, {}, {"app": SAME}, CONFIRMED),
        (PROMOTED, "earlier", {}, {"app": OTHER}, PasswordCheck(is_enforced=False, record=OUTDATED)),
        (PROMOTED, None, {}, {"app_login_a": OTHER}, PasswordCheck(is_enforced=False, record=OUTDATED)),
        (PROMOTED, None, {}, {"app": SAME, "app_login_a": OTHER}, PasswordCheck(is_enforced=False)),
        (PROMOTED, None, {"gives_owner_password": True}, {"app": OTHER}, CONFIRMED),
        (PROMOTED, None, {"user": "copier"}, {"app": OTHER}, CONFIRMED),
    ],
)
async def test_a_generated_password_from_before_a_promotion_is_not_set(site, record, replica, stored, expected):
    async def verifiers(_role):
        return stored

    config = SimpleNamespace(owner="app", replica=ReplicaConfig(enabled=False, host="peer", **replica))
    mounted = MountedPasswords("app", "mounted", record, superuser=None)
    assert await check_owner_password(SimpleNamespace(verifiers=verifiers), config, site, mounted) == expected
