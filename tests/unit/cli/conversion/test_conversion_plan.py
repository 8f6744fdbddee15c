"""The manifests of `matriarch topology plan NAME` against the API's own rules."""

import subprocess
import sys
from datetime import UTC, datetime

import pytest

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.model import refusals
from matriarch.api.restore import CheckedBackup, Restore
from matriarch.cli.conversion.plan import plan_conversion
from matriarch.cli.conversion.survey import PlanOptions, Survey, parse_tables
from matriarch.common.errors import Refused
from matriarch.controller.restore.new_cluster import new_cluster_manifest
from matriarch.jobs.topology_spec import Topology
from matriarch.resources.conversion import converted_spec
from tests.specs.api_manifests import S3

SPEC = {"version": "17", "instances": 3, "storage": {"size": "5Gi"}, "backup": {"stores": [{"name": "s3", "s3": S3}]}}
TOPOLOGY = Topology(engine="pglogical", database="app", owner="app", members=(), home_writer="w1")


def cluster(**spec):
    metadata = {"name": "shop", "namespace": "prod"}
    return {
        "apiVersion": "matriarch.dev/v1alpha1",
        "kind": "DatabaseCluster",
        "metadata": metadata,
        "spec": SPEC | spec,
    }


def plan(source, dependants=(), **options):
    survey = Survey(topology=TOPOLOGY, version=source["spec"]["version"], size_bytes=0, locale={})
    return plan_conversion(survey, PlanOptions(mode="multi-primary", **options), source, dependants, datetime.now(UTC))


def test_the_printed_cluster_is_the_one_that_the_restore_creates():
    source = cluster(pooler={}, tls={"secretName": "own"}, primary="shop-2", replication={"sync": {"mode": "async"}})
    result = plan(source, [{"kind": "SearchIndex", "metadata": {"name": "products"}}])
    backup, restore = result.manifests
    assert restore["spec"]["source"]["backup"]["name"] == backup["metadata"]["name"]
    ordinary = new_cluster_manifest(
        Restore.model_validate(restore), DatabaseCluster.model_validate(source), CheckedBackup()
    )
    created, _ = converted_spec(ordinary["spec"], restore["spec"]["target"]["overrides"]["replication"])
    assert result.cluster["spec"] == created
    assert not refusals(DatabaseCluster.model_validate(result.cluster))
    assert (result.obstacles, len(result.notes)) == ([], 5)


def test_all_obstacles_in_the_spec_are_listed():
    assert len(plan(cluster(version="18", backup={}, parameters={"track_commit_timestamp": "off"})).obstacles) == 3


@pytest.mark.parametrize(
    ("spec", "image", "has_citus", "obstacles"),
    [
        ({}, None, False, 0),
        ({"image": "own"}, None, False, 1),
        ({"image": "own"}, None, True, 0),
        ({"image": "own"}, "citus", False, 0),
        ({"version": "18"}, None, False, 1),
        ({"version": "18"}, None, True, 0),
        ({"version": "18"}, "citus", False, 0),
    ],
)
def test_an_image_that_cannot_have_citus_is_an_obstacle(spec, image, has_citus, obstacles):
    topology = Topology(engine="citus", database="app", owner="app", members=(), unlisted_tables="coordinator")
    survey = Survey(topology=topology, version="17", size_bytes=0, locale={}, has_citus=has_citus)
    options = PlanOptions(mode="sharded", image=image, allow_triggers=True)
    result = plan_conversion(survey, options, cluster(parameters={"work_mem": "8MB"}, **spec), (), datetime.now(UTC))
    assert len(result.obstacles) == obstacles
    assert result.cluster["spec"]["parameters"] == {"work_mem": "8MB", "citus.enable_unsafe_triggers": "on"}
    assert not refusals(DatabaseCluster.model_validate(result.cluster))


@pytest.mark.parametrize("target", ["shop", "Shop2", "a" * 37])
def test_an_unusable_name_is_refused(target):
    with pytest.raises(Refused):
        plan(cluster(), target=target)


@pytest.mark.parametrize("entries", [["orders"], ["orders="], [".orders=id"], ["orders=a", "public.orders=b"]])
def test_a_malformed_table_is_a_usage_error(entries):
    with pytest.raises(SystemExit, match="2"):
        parse_tables(entries)


@pytest.mark.parametrize(
    ("module", "absent"),
    [("cli.conversion.command", ["pydantic", "kopf"]), ("controller.conversion.restore", ["apsw", "boto3", "numpy"])],
)
def test_the_checks_need_only_what_their_installation_has(module, absent):
    engines = ", ".join(f"matriarch.topology.{name}.conversion" for name in ("pglogical", "fdw", "citus"))
    script = f"import sys; sys.modules.update(dict.fromkeys({absent})); import matriarch.{module}, {engines}"
    assert subprocess.run([sys.executable, "-c", script], check=False, timeout=60).returncode == 0
