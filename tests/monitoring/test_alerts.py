"""Every alert in Prometheus's own rule engine: when it fires, what it then says, and when it does not."""

from __future__ import annotations

import re
from collections.abc import Mapping

import pytest

from dev.host import PROJECT
from tests.monitoring.cases import CASES, Case, condition
from tests.monitoring.database_cases import DATABASE_CASES
from tests.monitoring.engine import Engine, Object, Value, expect, fires, groups, line, rules, series

ABSENT = "MatriarchMetricsAbsent"
RESTARTS = "MatriarchControllerRestarts"
"""It counts over an hour, so no moment begins or ends it as the cases have it: it has a test of its own."""
OLD = {"job": "matriarch", "pod": "matriarch-a"}
NEW = {"job": "matriarch", "pod": "matriarch-b"}
"""What a scrape adds: the labels of the Pod that was asked."""
_ROW = re.compile(r"\| \[(\w+)\]\(\.\./runbooks/(\w+)\.md\) \| (\w+) \| (at once|\d+[mh]) \|")

Figures = Mapping[str, Value | None]


def _after(case: Case) -> int:
    """Minutes; 0 for an alert that is gone from the rules, of which another test tells."""
    return next((rule.after for rule in rules() if rule.alert == case.alert), 0)


by_case = pytest.mark.parametrize("case", CASES, ids=lambda c: c.name)


def test_prometheus_takes_the_rules(engine: Engine) -> None:
    done = engine.run("check", "rules", "--lint=all", "--lint-fatal", engine.rules)
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"{sum(len(group['rules']) for group in groups())} rules found" in done.stdout


def test_each_alert_has_a_case_and_stands_once() -> None:
    tested = {(RESTARTS, "critical"), *((case.alert, case.severity) for case in (*CASES, *DATABASE_CASES))}
    assert sorted(tested) == sorted((rule.alert, rule.spec["labels"]["severity"]) for rule in rules())


def test_the_page_of_alerts_is_right() -> None:
    rows = _ROW.findall((PROJECT / "docs/diagnose/alerts.md").read_text())
    shipped = [(r.alert, r.alert, r.spec["labels"]["severity"], r.spec.get("for", "at once")) for r in rules()]
    assert sorted(rows) == sorted(shipped)


def test_each_alert_has_its_runbook_and_no_runbook_is_left_over() -> None:
    assert {f.stem for f in (PROJECT / "docs/runbooks").glob("*.md")} == {rule.alert for rule in rules()}
    for rule in rules():
        page = PROJECT / rule.spec["annotations"]["runbook"]
        assert page.read_text().startswith(f"# {rule.alert}\n")


@by_case
def test_trouble_fires_after_its_time_and_not_before(engine: Engine, case: Case) -> None:
    after = _after(case)
    trouble = _series(case, [(after + 6, case.trouble)])
    early = [expect(case.alert, after - 1)] if after else []
    # The cluster beside it is well, and must not be named.
    neighbour = {**case.about, "name" if "name" in case.about else "cluster": "billing"} if case.about else {}
    if neighbour:
        trouble += _series(case, [(after + 6, case.well)], about=neighbour)
    at_its_time = [expect(case.alert, after, _alert(case)), expect(case.alert, after + 5, _alert(case))]
    engine.judge(case.name, [_test([*trouble, *_active(case, after + 6)], *early, *at_its_time)])


@by_case
def test_what_is_just_within_the_limit_does_not_fire(engine: Engine, case: Case) -> None:
    length = _after(case) + 60
    well = _series(case, [(length, case.well)])
    moments = [expect(case.alert, at) for at in range(0, length, 5)]
    engine.judge(case.name, [_test([*well, *_active(case, length)], *moments)])


@by_case
def test_the_alert_ends_with_the_trouble(engine: Engine, case: Case) -> None:
    after = _after(case)
    over = _series(case, [(after + 5, case.trouble), (20, case.well)])
    engine.judge(
        case.name,
        [
            _test(
                [*over, *_active(case, after + 25)],
                expect(case.alert, after + 4, _alert(case)),
                expect(case.alert, after + 5),
                expect(case.alert, after + 20),
            )
        ],
    )


@pytest.mark.parametrize("case", [c for c in CASES if _after(c)], ids=lambda c: c.name)
def test_trouble_that_is_shorter_than_its_time_does_not_fire(engine: Engine, case: Case) -> None:
    after = _after(case)
    short = _series(case, [(after, case.trouble), (5, case.well), (after, case.trouble), (5, case.well)])
    moments = [expect(case.alert, at) for at in range(2 * after + 10)]
    engine.judge(case.name, [_test([*short, *_active(case, 2 * after + 10)], *moments)])


@by_case
def test_another_controller_that_takes_over_changes_nothing(engine: Engine, case: Case) -> None:
    """The figures then come from another Pod; the trouble is the same, and so is the time that it has lasted."""
    after = _after(case)
    half = max(after // 2, 2)
    moved = _series(case, [(half, case.trouble), (after + 5 - half, _gone(case.trouble))], scraped=OLD)
    moved += _series(case, [(half, _gone(case.trouble)), (after + 5 - half, case.trouble)], scraped=NEW)
    engine.judge(
        case.name,
        [
            _test(
                [*moved, *_active(case, after + 5)],
                *(expect(case.alert, at, _alert(case)) for at in range(after, after + 5)),
            )
        ],
    )


@pytest.mark.parametrize("case", [c for c in CASES if c.alert != ABSENT], ids=lambda c: c.name)
def test_a_controller_that_is_gone_does_not_look_like_all_is_well(engine: Engine, case: Case) -> None:
    """The alert ends, for nobody knows any more; that is an alert of its own, which ends when the figures come back."""
    absent = next(c for c in CASES if c.alert == ABSENT)
    after = _after(case)
    until_told = _after(absent)
    phases = [(after + 5, case.trouble), (until_told + 5, _gone(case.trouble)), (after + 5, case.trouble)]
    active = line([(after + 5, Value(1)), (until_told + 5, None), (after + 5, Value(1))])
    gone = after + 5
    back = after + 5 + until_told + 5
    engine.judge(
        case.name,
        [
            _test(
                [*_series(case, phases), series("matriarch_controller_active", OLD, active)],
                expect(case.alert, gone - 1, _alert(case)),
                expect(case.alert, gone),
                expect(ABSENT, gone + until_told - 1),
                expect(ABSENT, gone + until_told, _alert(absent)),
                expect(ABSENT, back),
                expect(case.alert, back + after, _alert(case)),
            )
        ],
    )


@pytest.mark.parametrize(("crashes", "told"), [(15, True), (3, False)])
def test_a_controller_that_crashes_again_and_again_is_told_of(engine: Engine, crashes: int, told: bool) -> None:
    """It acts for one minute of every four, which is too often for the alert on one that is gone."""
    since: list[tuple[int, Value | None]] = []
    for begun in range(0, 4 * crashes, 4):
        since += [(1, Value(60 * begun)), (3, None)]
    since.append((70, Value(240 * crashes)))
    active = [(count, value and Value(1)) for count, value in since]
    rule = next(rule for rule in rules() if rule.alert == RESTARTS)
    alert = fires({"severity": "critical"}, rule.spec["annotations"])
    given = [
        series("matriarch_controller_active_since_timestamp_seconds", OLD, line(since)),
        series("matriarch_controller_active", OLD, line(active)),
    ]
    during = expect(RESTARTS, 4 * crashes - 1, *([alert] if told else []))
    absent = [expect(ABSENT, at) for at in range(4 * crashes)]
    engine.judge(f"crashes-{crashes}", [_test(given, during, *absent, expect(RESTARTS, 4 * crashes + 60))])


def test_another_reason_for_the_same_trouble_begins_no_new_time(engine: Engine) -> None:
    case = next(c for c in CASES if c.alert == "MatriarchClusterUnavailable")
    later = {condition("Available", "False", "QuorumLost"): Value(1), "matriarch_cluster_new": Value(0)}
    after = _after(case)
    given = _series(case, [(after, case.trouble), (5, later)])
    engine.judge("reasons", [_test(given, *(expect(case.alert, at, _alert(case)) for at in range(after, after + 5)))])


def test_conditions_and_reasons_that_rules_name_do_exist() -> None:
    """The page has them all, which is tested beside the code that makes them."""
    page = (PROJECT / "docs/reference/conditions.md").read_text()
    named = {found for rule in rules() for found in re.findall(r'\b(type|reason)!?="(\w+)"', rule.spec["expr"])}
    assert ("type", "Available") in named
    for what, word in named:
        assert (f"\n| {word} |" if what == "type" else f"`{word}`") in page, word


@pytest.mark.parametrize("change", ["value", "name"])
def test_the_engine_does_say_no(engine: Engine, change: str) -> None:
    """That a wrong expectation fails: all the tests above rest on it."""
    case = next(c for c in CASES if c.alert == "MatriarchDrillFailed")
    wrong = _alert(case)
    if change == "value":
        wrong["exp_annotations"]["summary"] += "!"
    else:
        wrong["exp_labels"]["schedule"] = "hourly"
    with pytest.raises(AssertionError, match="FAILED"):
        engine.judge(f"wrong-{change}", [_test(_series(case, [(5, case.trouble)]), expect(case.alert, 1, wrong))])


def _alert(case: Case) -> Object:
    about = {"summary": case.summary, "runbook": f"docs/runbooks/{case.alert}.md"}
    return fires({**case.about, "severity": case.severity}, about)


def _gone(figures: Figures) -> Figures:
    return dict.fromkeys(figures)


def _series(
    case: Case,
    phases: list[tuple[int, Figures]],
    *,
    about: Mapping[str, str] | None = None,
    scraped: Mapping[str, str] = OLD,
) -> list[Object]:
    labels = {**(case.about if about is None else about), **scraped}
    names = sorted({name for _, figures in phases for name in figures})
    return [series(name, labels, line([(count, figures.get(name)) for count, figures in phases])) for name in names]


def _active(case: Case, length: int) -> list[Object]:
    """The controller itself is well, unless that is what the case is about."""
    if case.alert == ABSENT:
        return []
    return [series("matriarch_controller_active", OLD, line([(length, Value(1))]))]


def _test(given: list[Object], *expected: Object) -> Object:
    return {"interval": "1m", "input_series": given, "alert_rule_test": list(expected)}
