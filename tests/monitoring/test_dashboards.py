"""The structure of the Grafana dashboards. tests/e2e/alerts/test_alerts.py runs their queries against live clusters."""

import itertools

import pytest
import yaml

from tests.monitoring.dashboards import DASHBOARDS, dashboard_queries
from tests.monitoring.engine import FOLDER

GRID_COLUMNS = 24


def test_prometheus_parses_every_query(engine, tmp_path):
    records = [{"record": f"q{n}", "expr": query} for n, (_, query) in enumerate(dashboard_queries("prod", "orders"))]
    file = tmp_path / "queries.yaml"
    file.write_text(yaml.safe_dump({"groups": [{"name": "dashboards", "rules": records}]}))
    result = engine.run("check", "rules", file)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.parametrize("name", DASHBOARDS)
def test_panels_fill_the_grid_without_overlap(name):
    cells = []
    for panel in DASHBOARDS[name]["panels"]:
        position = panel["gridPos"]
        rows = range(position["y"], position["y"] + position["h"])
        columns = range(position["x"], position["x"] + position["w"])
        cells += itertools.product(rows, columns)
    last_row, _ = max(cells)
    assert sorted(cells) == list(itertools.product(range(last_row + 1), range(GRID_COLUMNS)))


def test_every_query_of_the_cluster_dashboard_selects_one_cluster():
    for panel in DASHBOARDS["matriarch-cluster.json"]["panels"]:
        for target in panel.get("targets", ()):
            assert '{namespace="$namespace", cluster="$cluster"' in target["expr"], panel["title"]


def test_every_dashboard_becomes_a_config_map():
    generators = yaml.safe_load((FOLDER / "grafana/kustomization.yaml").read_text())["configMapGenerator"]
    assert {file for generator in generators for file in generator["files"]} == set(DASHBOARDS)
