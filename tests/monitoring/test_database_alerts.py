"""Run the cases of database_cases.py in promtool."""

import re
from dataclasses import replace

import pytest
import yaml

from matriarch.controller.metrics.registry import HELP
from tests.monitoring.cases import PLACE
from tests.monitoring.database_cases import DATABASE_CASES
from tests.monitoring.engine import expect, fires, groups, rules, series

SILENT_MINUTES = 30
"""How long after the alert's time a silent variant is watched."""


@pytest.mark.parametrize("case", DATABASE_CASES, ids=lambda case: f"{case.alert}-{case.severity}")
def test_the_alert_fires_on_time_and_not_for_a_near_miss(engine, case, tmp_path):
    (rule,) = (r.spec for r in rules() if (r.alert, r.spec["labels"]["severity"]) == (case.alert, case.severity))
    records = [other for group in groups() for other in group["rules"] if "record" in other]
    engine = replace(engine, rules=tmp_path / "rules.yaml")
    engine.rules.write_text(yaml.safe_dump({"groups": [{"name": "one", "rules": [*records, rule]}]}))
    labels = {**PLACE, **case.labels, "severity": case.severity}
    annotations = {
        key: re.sub(r"\{\{ \$labels\.(\w+) \}\}", lambda match: labels[match[1]], text)
        for key, text in rule["annotations"].items()
    }
    end = case.at + SILENT_MINUTES
    early = [expect(case.alert, case.at - 1)] if case.at else []
    never = [expect(case.alert, minute) for minute in range(case.at, end)]

    tests = [_test(case.firing, end, [*early, expect(case.alert, case.at, fires(labels, annotations))])]
    tests += [_test({**case.firing, **change}, end, never) for change in case.silent]
    engine.judge(case.alert, tests)


def _test(values, minutes, expected):
    given = [
        series(name, _labels(name), f"{value}x{minutes}" if "+" in str(value).split()[-1] else f"{value}+0x{minutes}")
        for name, value in values.items()
        if value is not None
    ]
    return {"interval": "1m", "input_series": given, "alert_rule_test": expected}


def _labels(name):
    if "instance=" in name:
        return PLACE
    return {**PLACE, "instance": "controller" if name.partition("{")[0] in HELP else "orders-1"}
