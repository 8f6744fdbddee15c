"""MaintenanceSchedule specs that the API server refuses."""

from matriarch.api.maintenance import CleanupRule, MaintenanceScheduleSpec
from tests.specs.api_manifests import InvalidManifest

(_EVERY_ROW,) = (rule.message for rule in CleanupRule.rules)
(_CLUSTER,) = (rule.message for rule in MaintenanceScheduleSpec.rules)
_KIND = "MaintenanceSchedule"

MAINTENANCE = (
    InvalidManifest(
        "maintenance of another cluster", _KIND, {"cluster": "other"}, "spec.cluster", _CLUSTER, old={}, twin=False
    ),
    InvalidManifest(
        "a clean-up that empties its table",
        _KIND,
        {"cleanup": [{"table": "Log", "column": "createdAt"}]},
        "spec.cleanup[0].column",
        _EVERY_ROW,
    ),
)
