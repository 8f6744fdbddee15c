"""Import specs that the API server refuses."""

from matriarch.api.online_import import ImportSource, ImportSpec
from tests.specs.api_manifests import InvalidManifest

(_ONE_SOURCE,) = (rule.message for rule in ImportSource.rules)
_FIXED, _ITSELF, _CAP, _FIXED_DATABASE, _NEEDS_URL = (rule.message for rule in ImportSpec.rules)
_KIND = "Import"
_FROM_TARGET = {"source": {"secretName": None, "cluster": "orders"}}
_WIKI = {"database": "wiki"}
_FROM_CLUSTER = {"source": {"secretName": None, "cluster": "old"}}

IMPORTS = (
    InvalidManifest("an import into another cluster", _KIND, {"cluster": "other"}, "spec", _FIXED, old={}, twin=False),
    InvalidManifest(
        "an import from another source", _KIND, {"source": {"secretName": "new"}}, "spec", _FIXED, old={}, twin=False
    ),
    InvalidManifest("an import from two sources", _KIND, {"source": {"cluster": "old"}}, "spec.source", _ONE_SOURCE),
    InvalidManifest("an import from its target", _KIND, _FROM_TARGET, "spec.source.cluster", _ITSELF),
    InvalidManifest(
        "an import's WAL cap without a unit", _KIND, {"maxRetainedWal": "500"}, "spec.maxRetainedWal", _CAP
    ),
    InvalidManifest("an import into another database", _KIND, _WIKI, "spec", _FIXED_DATABASE, old={}, twin=False),
    InvalidManifest(
        "an import of a cluster's further database", _KIND, _WIKI | _FROM_CLUSTER, "spec.database", _NEEDS_URL
    ),
)
