"""The PostgreSQL settings of a DatabaseCluster, as people write them in YAML."""

from __future__ import annotations

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.model import refusals
from matriarch.postgres.config.parameters import validate
from tests.specs.api_manifests import manifest


def cluster(**spec: object) -> DatabaseCluster:
    return DatabaseCluster.model_validate(manifest("DatabaseCluster", spec))


def test_parameters_become_text_with_names_in_lower_case() -> None:
    typed = {"random_page_cost": 1.1, "jit": False, "huge_pages": True, "TimeZone": "UTC", "cpu_tuple_cost": 0.00001}
    parameters = cluster(parameters=typed).spec.parameters
    assert parameters == {
        "random_page_cost": "1.1",
        "jit": "off",
        "huge_pages": "on",
        "timezone": "UTC",
        "cpu_tuple_cost": "1e-05",
    }
    assert validate(parameters, "17") == []


def test_managed_parameter_is_refused_regardless_of_case() -> None:
    (refusal,) = refusals(cluster(parameters={"Archive_Command": "true"}))
    assert refusal.startswith("spec.parameters: parameter archive_command ")
    (finding,) = validate(cluster(parameters={"Fsync": False}).spec.parameters, "17")
    assert finding.parameter == "fsync"
