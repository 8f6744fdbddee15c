"""The periods that log reviews cover, logs that cannot be read, and floods."""

import asyncio
import json
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.common.errors import Unavailable
from matriarch.controller.maintenance import logs
from matriarch.decide.maintenance.log_entries import MAX_GROUPS, LogTally, Source
from matriarch.decide.maintenance.log_review import Coverage, review_log, with_log_reviews
from matriarch.decide.maintenance.report import MAX_ENTRIES, TaskResult
from matriarch.kube.errors import from_response

NOW = datetime(2026, 3, 10, tzinfo=UTC)
STALL = object()


def entry(hours_ago, sqlstate="42501"):
    time = (NOW - timedelta(hours=hours_ago)).isoformat()
    fields = {"severity": "ERROR", "sqlstate": sqlstate, "user": "app", "client": "10.0.0.1"}
    return f"{time} {json.dumps({'time': time, 'level': 'error', 'logger': 'postgres', **fields})}"


class Nodes:
    def __init__(self, lines):
        self.lines = lines

    async def list(self, kind, namespace, labels):
        def pod(name):
            last = {"terminated": {}} if f"{name}/previous" in self.lines else {}
            container = {"name": "postgres", "state": {"running": {}}, "lastState": last}
            return {"metadata": {"name": name}, "status": {"containerStatuses": [container]}}

        return [pod(name) for name in self.lines if "/" not in name and "matriarch.dev/cluster" in labels]

    async def log_lines(self, namespace, pod, query):
        for line in self.lines[f"{pod}/previous" if query["previous"] == "true" else pod]:
            if isinstance(line, Exception):
                raise line
            if line is STALL:
                await asyncio.Event().wait()
            yield line


async def review(lines, **spec):
    status = {"instanceStatuses": [{"name": "a"}, {"name": "b"}]}
    cluster = {"metadata": {"namespace": "prod", "name": "shop"}, "spec": spec, "status": status}
    return await logs.review_logs(Nodes(lines), cluster, {"error-log": "daily", "security-review": "never"}, NOW)


def findings(result):
    return [(finding.id, finding.subject) for finding in result.findings]


async def test_each_task_counts_its_own_period_and_states_what_each_log_covered():
    lines = {"a": [entry(200), entry(50), entry(3, "23505")], "b": [entry(2)], "b/previous": [entry(6), entry(5)]}
    errors, security = ("\n".join(result.lines) for result in await review(lines))
    for part in ("3 x 42501", "1 x 23505", "a from 2026-03-09T00:00Z", "b from 2026-03-09T22:00Z", "to 2026-03-09T19"):
        assert part in errors
    assert ("4 x 42501" in security, "a from 2026-03-03T00:00Z" in security, "23505" in security) == (True, True, False)


@pytest.mark.parametrize(
    "other", [{}, {"b": [Unavailable("lost")]}, {"b": ["unable to retrieve logs"]}, {"b": [entry(3), STALL]}]
)
async def test_an_instance_that_was_not_read_needs_attention(other, monkeypatch):
    monkeypatch.setattr(logs, "TIMEOUT", 0.05)
    for result in await review({"a": [entry(1)], **other}):
        assert (result.outcome, findings(result)) == ("done", [("log-not-read", "b")])


@pytest.mark.parametrize(
    ("spec", "cause"),
    [
        ({}, "pods/log"),
        ({"engine": "sqlite"}, "SQLite"),
        ({"parameters": {"log_line_prefix": "%m"}}, "log_line_prefix"),
    ],
)
async def test_without_any_log_the_review_is_skipped_with_its_cause(spec, cause):
    results = await review({name: [from_response(403, b"{}", doing="GET")] for name in "ab"}, **spec)
    assert all(cause in result.lines[0] for result in results)
    assert {part.outcome for part in with_log_reviews([TaskResult("error-log")], results)} == {"skipped"}


async def test_many_refusals_are_findings():
    _, security = await review({"a": [entry(1)] * 100, "b": [entry(1, "28P01")] * 100})
    assert findings(security) == [("log-failed-logins", "10.0.0.1"), ("log-denied-permissions", "app")]


def test_a_flood_is_counted_in_bounded_memory_and_hides_no_corruption():
    tally = LogTally(NOW)
    for number in range(10_000):
        tally.add(Source(f"A{number:04}", "app", f"fd00::{number}"), NOW, "a")
    tally.add(Source("XX001", "", "autovacuum worker"), NOW, "a")
    assert len(tally.groups) <= 2 * MAX_GROUPS + 2
    assert sum(group.count for group in tally.groups.values()) == 10_001
    result = review_log("error-log", tally, [Coverage("a", NOW, NOW)])
    assert len(result.lines) <= MAX_ENTRIES
    assert ("XX001" in result.lines[1], [finding.id for finding in result.findings]) == (True, ["log-damage"])
