"""Test with Prometheus's rule engine when each alert fires, and with which labels and annotations."""

from __future__ import annotations

import re
from collections.abc import Mapping

import pytest

from dev.host import PROJECT
from tests.monitoring.cases import CASES, Case, condition_selector
from tests.monitoring.database_cases import DATABASE_CASES
from tests.monitoring.engine import (
    Engine,
    Object,
    Value,
    alerting_rules,
    expect_alerts,
    firing_alert,
    groups,
    input_series,
    render_samples,
)

ABSENT = "MatriarchMetricsAbsent"
RESTARTS = "MatriarchControllerRestarts"
"""This alert counts over an hour, so it lacks the sharp start and end that `Case` assumes. It is tested separately."""
OLD = {"job": "matriarch", "pod": "matriarch-a"}
NEW = {"job": "matriarch", "pod": "matriarch-b"}
"""The target labels that a scrape adds."""
_ROW = re.compile(r"\| \[(\w+)\]\(\.\./runbooks/(\w+)\.md\) \| (\w+) \| (at once|\d+[mh]) \|")
_CONDITION_MATCHER = re.compile(r'\b(type|reason)!?="(\w+)"')

Metrics = Mapping[str, Value | None]


def _pending_minutes(case: Case) -> int:
    """Return the alert's `for` duration in minutes, or 0 if the rule is missing (another test reports that)."""
    return next((rule.after for rule in alerting_rules() if rule.alert == case.alert), 0)


by_case = pytest.mark.parametrize("case", CASES, ids=lambda c: c.name)


def test_prometheus_accepts_the_rules(engine: Engine) -> None:
    result = engine.run("check", "rules", "--lint=all", "--lint-fatal", engine.rules)
    assert result.returncode == 0, result.stdout + result.stderr
    rule_count = sum(len(group["rules"]) for group in groups())
    assert f"{rule_count} rules found" in result.stdout


def test_each_alert_has_a_case_and_is_defined_once() -> None:
    tested = {(RESTARTS, "critical"), *((case.alert, case.severity) for case in (*CASES, *DATABASE_CASES))}
    assert sorted(tested) == sorted((rule.alert, rule.spec["labels"]["severity"]) for rule in alerting_rules())


def test_alerts_page_matches_the_rules() -> None:
    rows = _ROW.findall((PROJECT / "docs/diagnose/alerts.md").read_text())
    shipped = [(r.alert, r.alert, r.spec["labels"]["severity"], r.spec.get("for", "at once")) for r in alerting_rules()]
    assert sorted(rows) == sorted(shipped)


def test_each_alert_has_its_runbook_and_no_runbook_is_left_over() -> None:
    assert {f.stem for f in (PROJECT / "docs/runbooks").glob("*.md")} == {rule.alert for rule in alerting_rules()}
    for rule in alerting_rules():
        page = PROJECT / rule.spec["annotations"]["runbook"]
        assert page.read_text().startswith(f"# {rule.alert}\n")


@by_case
def test_alert_fires_only_after_its_pending_period(engine: Engine, case: Case) -> None:
    pending = _pending_minutes(case)
    inputs = _series(case, [(pending + 6, case.firing)])
    early = [expect_alerts(case.alert, pending - 1)] if pending else []
    # A second, healthy cluster must not appear in the alert.
    if case.labels:
        name_label = "name" if "name" in case.labels else "cluster"
        neighbour = {**case.labels, name_label: "billing"}
        inputs += _series(case, [(pending + 6, case.healthy)], about=neighbour)
    firing = [expect_alerts(case.alert, pending, _alert(case)), expect_alerts(case.alert, pending + 5, _alert(case))]
    engine.judge(case.name, [_rule_test([*inputs, *_active(case, pending + 6)], *early, *firing)])


@by_case
def test_value_just_within_the_limit_does_not_fire(engine: Engine, case: Case) -> None:
    length = _pending_minutes(case) + 60
    healthy = _series(case, [(length, case.healthy)])
    expectations = [expect_alerts(case.alert, at) for at in range(0, length, 5)]
    engine.judge(case.name, [_rule_test([*healthy, *_active(case, length)], *expectations)])


@by_case
def test_alert_resolves_when_the_fault_ends(engine: Engine, case: Case) -> None:
    pending = _pending_minutes(case)
    resolved = _series(case, [(pending + 5, case.firing), (20, case.healthy)])
    engine.judge(
        case.name,
        [
            _rule_test(
                [*resolved, *_active(case, pending + 25)],
                expect_alerts(case.alert, pending + 4, _alert(case)),
                expect_alerts(case.alert, pending + 5),
                expect_alerts(case.alert, pending + 20),
            )
        ],
    )


@pytest.mark.parametrize("case", [c for c in CASES if _pending_minutes(c)], ids=lambda c: c.name)
def test_fault_shorter_than_pending_period_does_not_fire(engine: Engine, case: Case) -> None:
    pending = _pending_minutes(case)
    short = _series(case, [(pending, case.firing), (5, case.healthy), (pending, case.firing), (5, case.healthy)])
    expectations = [expect_alerts(case.alert, at) for at in range(2 * pending + 10)]
    engine.judge(case.name, [_rule_test([*short, *_active(case, 2 * pending + 10)], *expectations)])


@by_case
def test_controller_failover_does_not_reset_the_alert(engine: Engine, case: Case) -> None:
    """The metrics come from another Pod after the failover, but the fault and its duration are the same."""
    pending = _pending_minutes(case)
    half = max(pending // 2, 2)
    moved = _series(case, [(half, case.firing), (pending + 5 - half, _absent(case.firing))], scraped=OLD)
    moved += _series(case, [(half, _absent(case.firing)), (pending + 5 - half, case.firing)], scraped=NEW)
    engine.judge(
        case.name,
        [
            _rule_test(
                [*moved, *_active(case, pending + 5)],
                *(expect_alerts(case.alert, at, _alert(case)) for at in range(pending, pending + 5)),
            )
        ],
    )


@pytest.mark.parametrize("case", [c for c in CASES if c.alert != ABSENT], ids=lambda c: c.name)
def test_missing_controller_fires_the_metrics_absent_alert(engine: Engine, case: Case) -> None:
    """Without metrics the original alert resolves, so a separate alert fires until the metrics return."""
    absent = next(c for c in CASES if c.alert == ABSENT)
    pending = _pending_minutes(case)
    absent_delay = _pending_minutes(absent)
    phases = [(pending + 5, case.firing), (absent_delay + 5, _absent(case.firing)), (pending + 5, case.firing)]
    active = render_samples([(pending + 5, Value(1)), (absent_delay + 5, None), (pending + 5, Value(1))])
    outage_start = pending + 5
    restored = pending + 5 + absent_delay + 5
    engine.judge(
        case.name,
        [
            _rule_test(
                [*_series(case, phases), input_series("matriarch_controller_active", OLD, active)],
                expect_alerts(case.alert, outage_start - 1, _alert(case)),
                expect_alerts(case.alert, outage_start),
                expect_alerts(ABSENT, outage_start + absent_delay - 1),
                expect_alerts(ABSENT, outage_start + absent_delay, _alert(absent)),
                expect_alerts(ABSENT, restored),
                expect_alerts(case.alert, restored + pending, _alert(case)),
            )
        ],
    )


@pytest.mark.parametrize(("crashes", "should_fire"), [(15, True), (3, False)])
def test_crash_looping_controller_fires_the_restart_alert(engine: Engine, crashes: int, should_fire: bool) -> None:
    """The controller is active for one minute in four, which is too often for the absence alert to fire."""
    since: list[tuple[int, Value | None]] = []
    for begun in range(0, 4 * crashes, 4):
        since += [(1, Value(60 * begun)), (3, None)]
    since.append((70, Value(240 * crashes)))
    active = [(count, value and Value(1)) for count, value in since]
    rule = next(rule for rule in alerting_rules() if rule.alert == RESTARTS)
    alert = firing_alert({"severity": "critical"}, rule.spec["annotations"])
    inputs = [
        input_series("matriarch_controller_active_since_timestamp_seconds", OLD, render_samples(since)),
        input_series("matriarch_controller_active", OLD, render_samples(active)),
    ]
    during = expect_alerts(RESTARTS, 4 * crashes - 1, *([alert] if should_fire else []))
    absent = [expect_alerts(ABSENT, at) for at in range(4 * crashes)]
    engine.judge(f"crashes-{crashes}", [_rule_test(inputs, during, *absent, expect_alerts(RESTARTS, 4 * crashes + 60))])


def test_changed_reason_does_not_reset_the_pending_period(engine: Engine) -> None:
    case = next(c for c in CASES if c.alert == "MatriarchClusterUnavailable")
    later = {condition_selector("Available", "False", "QuorumLost"): Value(1), "matriarch_cluster_new": Value(0)}
    pending = _pending_minutes(case)
    inputs = _series(case, [(pending, case.firing), (5, later)])
    engine.judge(
        "reasons",
        [_rule_test(inputs, *(expect_alerts(case.alert, at, _alert(case)) for at in range(pending, pending + 5)))],
    )


def test_conditions_and_reasons_used_in_rules_exist() -> None:
    """The reference page lists them all. Another test checks that page against the code."""
    page = (PROJECT / "docs/reference/conditions.md").read_text()
    named = {found for rule in alerting_rules() for found in _CONDITION_MATCHER.findall(rule.spec["expr"])}
    assert ("type", "Available") in named
    for label, word in named:
        assert (f"\n| {word} |" if label == "type" else f"`{word}`") in page, word


@pytest.mark.parametrize("change", ["value", "name"])
def test_engine_rejects_a_wrong_expectation(engine: Engine, change: str) -> None:
    """All the tests above rely on this."""
    case = next(c for c in CASES if c.alert == "MatriarchDrillFailed")
    wrong = _alert(case)
    if change == "value":
        wrong["exp_annotations"]["summary"] += "!"
    else:
        wrong["exp_labels"]["schedule"] = "hourly"
    with pytest.raises(AssertionError, match="FAILED"):
        engine.judge(
            f"wrong-{change}", [_rule_test(_series(case, [(5, case.firing)]), expect_alerts(case.alert, 1, wrong))]
        )


def _alert(case: Case) -> Object:
    about = {"summary": case.summary, "runbook": f"docs/runbooks/{case.alert}.md"}
    return firing_alert({**case.labels, "severity": case.severity}, about)


def _absent(metrics: Metrics) -> Metrics:
    return dict.fromkeys(metrics)


def _series(
    case: Case,
    phases: list[tuple[int, Metrics]],
    *,
    about: Mapping[str, str] | None = None,
    scraped: Mapping[str, str] = OLD,
) -> list[Object]:
    labels = {**(case.labels if about is None else about), **scraped}
    names = sorted({name for _, metrics in phases for name in metrics})
    return [
        input_series(name, labels, render_samples([(count, metrics.get(name)) for count, metrics in phases]))
        for name in names
    ]


def _active(case: Case, length: int) -> list[Object]:
    """Return the series of a healthy controller, unless the case tests its absence."""
    if case.alert == ABSENT:
        return []
    return [input_series("matriarch_controller_active", OLD, render_samples([(length, Value(1))]))]


def _rule_test(inputs: list[Object], *expected: Object) -> Object:
    return {"interval": "1m", "input_series": inputs, "alert_rule_test": list(expected)}
