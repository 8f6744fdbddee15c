"""pg_cron runs no superuser's jobs by default, and the audit reports the clusters in which it does."""

from datetime import UTC, datetime

import pytest

from matriarch.decide.database.libraries import PRELOADED_FOR, ExtensionUse, decode_uses, derive_preload, encode_uses
from matriarch.decide.security.facts import SecurityFacts
from matriarch.decide.security.rules import audit_objects
from tests.specs.api_manifests import manifest

SETTING = "cron.enable_superuser_jobs"
NEW = encode_uses([ExtensionUse("pg_cron", "app", "app")])
RELEASED = '[{"extension": "pg_cron", "database": "app", "owner": "app"}]'


@pytest.mark.parametrize(
    ("recorded", "access", "parameters", "enabled"),
    [
        (NEW, False, {}, False),
        (NEW, True, {}, True),
        (NEW, True, {SETTING: "off"}, False),
        (NEW, False, {SETTING: "on"}, True),
        (RELEASED, False, {}, True),
        (encode_uses(decode_uses(RELEASED)), False, {}, True),
        (RELEASED, False, {SETTING: "off"}, False),
    ],
)
def test_the_audit_agrees_with_the_setting(recorded, access, parameters, enabled):
    derived = derive_preload(decode_uses(recorded), superuser_access=access).parameters
    assert ({**derived, **parameters}.get(SETTING, "on") == "on") == enabled

    cluster = manifest("DatabaseCluster", {"superuserAccess": access, "parameters": parameters})
    cluster["metadata"]["annotations"] = {PRELOADED_FOR: recorded}
    database = manifest("Database", {"extensions": [{"name": "pg_cron"}]})
    audit = audit_objects(SecurityFacts(cluster, datetime.now(UTC), databases=[database]))
    assert [finding.id for finding in audit.findings] == ["superuser-jobs"] * enabled
