"""Every kind of Job gets the cluster's variables and metadata, and the four values that a ResourceQuota requires."""

from __future__ import annotations

from typing import Any

import pytest

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.migration import MigrationSpec
from matriarch.common.units import quantity
from matriarch.jobs import drill_memory
from matriarch.resources.jobs.drill_job import DrillJobTemplate, DrillVolume, drill_job
from matriarch.resources.jobs.job import JobTemplate, job
from matriarch.resources.jobs.migration_job import MigrationJobTemplate, migration_job

LIMITED = {"limits": {"cpu": "8", "memory": "4Gi"}}
OWNER = {"apiVersion": "matriarch.dev/v1alpha1", "kind": "Backup", "metadata": {"name": "b", "uid": "u"}}


def template(spec: dict[str, Any], **more: Any) -> JobTemplate:
    full_spec = {"version": "17", "instances": 1, "storage": {"size": "1Gi"}, **spec}
    cluster = DatabaseCluster.model_validate({"metadata": {"name": "orders"}, "spec": full_spec})
    fixed = {"name": "j", "namespace": "n", "cluster": "orders", "image": "i", "task": "{}", "purpose": "backup"}
    return JobTemplate(**fixed, owner=OWNER, command=("run",), database_cluster=cluster, **more)


def drill(spec: dict[str, Any], **resources: Any) -> dict[str, Any]:
    return drill_job(template(spec), DrillJobTemplate(timeout=1, volume=DrillVolume(size="1Gi", needed=1), **resources))


def migration(spec: dict[str, Any], **more: Any) -> dict[str, Any]:
    settings = MigrationSpec.model_validate({"cluster": "orders", "source": {"image": {"name": "app"}}, **more})
    return migration_job(job(template(spec)), MigrationJobTemplate(spec=settings))


KINDS = {
    "plain": lambda spec: job(template(spec)),
    "litestream": lambda spec: job(template(spec, sqlite_volume=True, litestream_image="l")),
    "drill": drill,
    "migration": migration,
    "migration tool": lambda spec: migration(spec, command=["migrate"]),
}


def resources(manifest: dict[str, Any]) -> dict[str, Any]:
    return manifest["spec"]["template"]["spec"]["containers"][0]["resources"]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("spec", [{"resources": LIMITED}, {"jobResources": {"limits": {"cpu": "20m"}}}])
def test_every_container_has_all_four_values(kind: str, spec: dict[str, Any]) -> None:
    pod = KINDS[kind](spec)["spec"]["template"]["spec"]
    for container in (*pod.get("initContainers", ()), *pod["containers"]):
        for name in ("cpu", "memory"):
            assert quantity(container["resources"]["requests"][name]) <= quantity(
                container["resources"]["limits"][name]
            )


@pytest.mark.parametrize("kind", KINDS)
def test_variables_and_metadata_reach_the_pod(kind: str) -> None:
    variable = {"name": "HTTPS_PROXY", "valueFrom": {"secretKeyRef": {"name": "proxy", "key": "url"}}}
    pods = {"labels": {"team": "a"}, "annotations": {"karpenter.sh/do-not-disrupt": "false"}}
    pod = KINDS[kind]({"env": [variable], "metadata": [pods]})["spec"]["template"]
    assert variable in pod["spec"]["containers"][0]["env"]
    assert pod["metadata"]["labels"]["team"] == "a"
    assert pod["metadata"]["annotations"]["karpenter.sh/do-not-disrupt"] == "true"


@pytest.mark.parametrize(
    ("spec", "requests", "limits"),
    [
        ({}, {}, {"memory": "256Mi"}),
        ({"resources": {"limits": {"memory": "4Gi"}}}, {}, {"memory": "256Mi"}),
        ({"resources": LIMITED}, {}, {"cpu": "2", "memory": "256Mi"}),
        (
            {"resources": LIMITED, "jobResources": {"requests": {"cpu": "3"}}},
            {"cpu": "3"},
            {"cpu": "3", "memory": "256Mi"},
        ),
        ({"jobResources": {"requests": {"memory": "1Gi"}}}, {"memory": "1Gi"}, {"memory": "1Gi"}),
        ({"jobResources": {"limits": {"memory": "64Mi"}}}, {}, {"memory": "256Mi"}),
    ],
)
def test_the_resources_of_a_job(spec: dict[str, Any], requests: dict[str, str], limits: dict[str, str]) -> None:
    expected = {"requests": {"cpu": "100m", "memory": "128Mi"} | requests, "limits": limits}
    assert resources(job(template(spec))) == expected


def test_the_resources_of_a_drill_take_precedence() -> None:
    spec = {"resources": LIMITED, "jobResources": {"limits": {"cpu": "1"}}}
    found = resources(drill(spec, limits={"cpu": "4"}, requests={"memory": "2Gi"}))
    assert found["limits"] == {"cpu": "4", "memory": "4Gi"}


@pytest.mark.parametrize("spec", [{}, {"jobResources": {"limits": {"memory": "2Gi"}}}])
def test_an_enlarged_drill_is_held_to_the_memory_of_a_restore(spec: dict[str, Any]) -> None:
    pod = drill(spec, limits={"memory": "8Gi"}, restore_memory="256Mi")["spec"]["template"]["spec"]
    limit = quantity(resources(job(template(spec)))["limits"]["memory"])
    assert {"name": drill_memory.ENVIRONMENT, "value": str(int(limit))} in pod["containers"][0]["env"]
