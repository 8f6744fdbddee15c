"""Migration specs that the API server refuses."""

from matriarch.api.migration import MigrationSource, MigrationSpec
from tests.specs.api_manifests import InvalidManifest

(_ONE_SOURCE,) = (rule.message for rule in MigrationSource.rules)
_CLUSTER, _DATABASE, _TOOL, _IMAGE, _ENV, _SELECTOR, _BACKUP = (rule.message for rule in MigrationSpec.rules)
_COMMAND = {"tool": "command", "command": ["alembic"]}


def _bad(what, change, field, message, **more):
    return InvalidManifest(f"migration {what}", "Migration", change, field, message, **more)


MIGRATIONS = (
    _bad("with two sources", {"source": {"configMap": {"name": "a"}}}, "spec.source", _ONE_SOURCE),
    _bad("moved to another cluster", {"cluster": "other"}, "spec.cluster", _CLUSTER, old={}, twin=False),
    _bad("moved to another database", {"database": "other"}, "spec.database", _DATABASE, old={}, twin=False),
    _bad("without its command", {"tool": "command"}, "spec", _TOOL),
    _bad("with a command and a path", {**_COMMAND, "source": {"image": {"path": "x"}}}, "spec.source", _IMAGE),
    _bad("with variables and no command", {"env": [{"name": "A", "value": "b"}]}, "spec.env", _ENV),
    _bad("restored under a running application", {"onFailure": "restore"}, "spec.onFailure", _SELECTOR),
    _bad("rehearsed without a backup", {"rehearse": True, "backup": {"enabled": False}}, "spec.backup", _BACKUP),
)
