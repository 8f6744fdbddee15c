"""Logins count as failing when they keep failing, and not after a typing mistake or a burst."""

import pytest

from matriarch.decide.instance.failing_logins import CAUSES, Sample, failing_cause


def reports(**new_failures):
    """Return the cause that is reported after each poll, given the new failures at polls ten seconds apart."""
    totals = dict.fromkeys(CAUSES, 0)
    samples = [Sample(0, dict(totals))]
    reported = [""]
    for counts in zip(*new_failures.values(), strict=True):
        for cause, count in zip(new_failures, counts, strict=True):
            totals[cause] += count
        samples.append(Sample(samples[-1].at + 10, dict(totals)))
        reported.append(failing_cause(samples[-13:], reported[-1]))
    return reported[1:]


@pytest.mark.parametrize(
    "failures",
    [
        pytest.param([2, *[0] * 12], id="a mistyped password"),
        pytest.param([500, 300, 20, *[0] * 12], id="reconnects after a failover"),
        pytest.param([500, 0, 0, 0, 1, *[0] * 12], id="a burst and a mistyped password"),
        pytest.param([1] * 30, id="one in ten seconds"),
        pytest.param([-50, *[0] * 12], id="counters that were reset"),
    ],
)
def test_is_not_reported(failures):
    assert set(reports(authentication=failures)) == {""}


@pytest.mark.parametrize("cause", CAUSES)
def test_is_reported_within_a_minute_and_clears_within_a_minute(cause):
    assert reports(**{cause: [20] * 10 + [0] * 8}) == [""] * 4 + [cause] * 11 + [""] * 3


@pytest.mark.parametrize("failures", [[2, 2, 1, 1, 1, 1, 0, 1, 1, 0, 1, 1], [10, 0, 0]], ids=["near the limit", "pool"])
def test_an_uneven_rate_is_reported_without_a_break(failures):
    assert set(reports(authentication=failures * 10)[6:]) == {"authentication"}


def test_a_second_cause_waits_until_the_first_has_ended():
    reported = reports(unknown_database=[5] * 12 + [0] * 8, authentication=[0] * 3 + [50] * 17)
    assert reported == [""] * 4 + ["unknown_database"] * 13 + ["authentication"] * 3
