"""Database specs that the API server refuses."""

from matriarch.api.database import DatabaseSpec, RowPolicy, TableSecurity
from tests.specs.api_manifests import InvalidManifest

(_CONDITION,) = (rule.message for rule in RowPolicy.rules)
(_POLICY,) = (rule.message for rule in TableSecurity.rules)
_CLUSTER, _NAME, _LOCALE = (rule.message for rule in DatabaseSpec.rules)
_NO_CONDITION = {"rowSecurity": [{"table": "t", "policies": [{"name": "p"}]}]}


def _bad(what, change, field, message, **more):
    return InvalidManifest(f"database {what}", "Database", change, field, message, **more)


DATABASES = (
    _bad("moved to another cluster", {"cluster": "other"}, "spec.cluster", _CLUSTER, old={}, twin=False),
    _bad("renamed", {"name": "other"}, "spec.name", _NAME, old={}, twin=False),
    _bad("with a provider and no locale", {"localeProvider": "icu"}, "spec.localeProvider", _LOCALE),
    _bad("with a table and no policy", {"rowSecurity": [{"table": "t"}]}, "spec.rowSecurity[0]", _POLICY),
    _bad("with a policy and no condition", _NO_CONDITION, "spec.rowSecurity[0].policies[0]", _CONDITION),
)
