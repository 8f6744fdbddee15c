"""Exponential backoff and the interpretation of a Job's state each have one implementation."""

import re
from datetime import timedelta
from itertools import islice

import pytest

from dev.host import PROJECT
from matriarch.common.backoff import backoff, backoffs

SOURCE = PROJECT / "operator/matriarch"
AGENT = ("agent/", "decide/ha/", "decide/instance/")
DELAY = r"(pause|delay|backoff)"
DOUBLING = rf"(?i){DELAY}\W* \*=? (2|1\.5)\b|min\(2 \* \S*{DELAY}|(\*\*|<<) (min)?\(?\S*(failures|attempt)"


@pytest.mark.parametrize(
    ("pattern", "homes"),
    [
        (DOUBLING, {"common/backoff.py"}),
        (r"JobState\.", {"decide/waits.py", "controller/jobs/status.py"}),
    ],
    ids=["backoff", "await_job"],
)
def test_there_is_no_new_copy(pattern, homes):
    found = {str(file.relative_to(SOURCE)) for file in SOURCE.rglob("*.py") if re.search(pattern, file.read_text())}
    assert {name for name in found if not name.startswith(AGENT)} == homes


def test_a_delay_doubles_up_to_its_limit_and_never_overflows():
    assert list(islice(backoffs(0.5, 3.0), 5)) == [0.5, 1, 2, 3, 3]
    assert backoff(10**6, timedelta(minutes=15), timedelta(hours=6)) == timedelta(hours=6)
