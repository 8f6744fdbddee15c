"""SearchIndex specs that the API server refuses."""

from matriarch.api.search import SearchIndexSpec, SearchTarget
from tests.specs.api_manifests import InvalidManifest

_URL, _INDEX = (rule.message for rule in SearchTarget.rules)
_FIXED, _CAP = (rule.message for rule in SearchIndexSpec.rules)
_KIND = "SearchIndex"

SEARCH = (
    InvalidManifest("search in another cluster", _KIND, {"cluster": "other"}, "spec", _FIXED, old={}, twin=False),
    InvalidManifest("a target without a scheme", _KIND, {"target": {"url": "search:9200"}}, "spec.target.url", _URL),
    InvalidManifest(
        "a password in the target", _KIND, {"target": {"url": "https://a:b@search"}}, "spec.target.url", _URL
    ),
    InvalidManifest("an index with capitals", _KIND, {"target": {"index": "Project"}}, "spec.target.index", _INDEX),
    InvalidManifest("an index pattern", _KIND, {"target": {"index": "logs*"}}, "spec.target.index", _INDEX),
    InvalidManifest("a WAL cap without a unit", _KIND, {"maxRetainedWal": "500"}, "spec.maxRetainedWal", _CAP),
)
