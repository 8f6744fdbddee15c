"""Run the cases of database_cases.py in promtool."""

import re
from dataclasses import replace

import pytest
import yaml

from matriarch.reports.metrics import HELP
from tests.monitoring.cases import PLACE
from tests.monitoring.database_cases import DATABASE_CASES
from tests.monitoring.engine import alerting_rules, expect_alerts, firing_alert, groups, input_series

SILENT_MINUTES = 30
"""How long after the alert's time a silent variant is watched."""
LABEL_PLACEHOLDER = re.compile(r"\{\{ \$labels\.(\w+) \}\}")


@pytest.mark.parametrize("case", DATABASE_CASES, ids=lambda case: f"{case.alert}-{case.severity}")
def test_the_alert_fires_on_time_and_not_for_a_near_miss(engine, case, tmp_path):
    (rule,) = (
        r.spec for r in alerting_rules() if (r.alert, r.spec["labels"]["severity"]) == (case.alert, case.severity)
    )
    recording_rules = [spec for group in groups() for spec in group["rules"] if "record" in spec]
    engine = replace(engine, rules=tmp_path / "rules.yaml")
    engine.rules.write_text(yaml.safe_dump({"groups": [{"name": "one", "rules": [*recording_rules, rule]}]}))
    labels = {**PLACE, **case.labels, "severity": case.severity}
    annotations = {
        key: LABEL_PLACEHOLDER.sub(lambda match: labels[match[1]], text) for key, text in rule["annotations"].items()
    }
    end = case.at + SILENT_MINUTES
    early = [expect_alerts(case.alert, case.at - 1)] if case.at else []
    never = [expect_alerts(case.alert, minute) for minute in range(case.at, end)]

    tests = [
        _rule_test(case.firing, end, [*early, expect_alerts(case.alert, case.at, firing_alert(labels, annotations))])
    ]
    tests += [_rule_test({**case.firing, **change}, end, never) for change in case.silent]
    engine.judge(case.alert, tests)


def _rule_test(values, minutes, expected):
    inputs = [
        input_series(name, _labels(name), _extend_series(value, minutes))
        for name, value in values.items()
        if value is not None
    ]
    return {"interval": "1m", "input_series": inputs, "alert_rule_test": expected}


def _extend_series(value, minutes):
    """Continue the last term of a series for `minutes`. A term without a step stays constant."""
    last_term = str(value).split()[-1]
    if "+" in last_term:
        return f"{value}x{minutes}"
    return f"{value}+0x{minutes}"


def _labels(name):
    if "instance=" in name:
        return PLACE
    return {**PLACE, "instance": "controller" if name.partition("{")[0] in HELP else "orders-1"}
