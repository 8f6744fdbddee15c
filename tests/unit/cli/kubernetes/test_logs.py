"""Parsing, merging and following logs."""

from __future__ import annotations

import asyncio
import json
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.cli.kubernetes import logs
from matriarch.cli.kubernetes.log_entries import Entry, format_entry, parse_entry
from matriarch.cli.kubernetes.logs import LogReader
from matriarch.kube.client import MAX_LINE_BYTES
from matriarch.kube.errors import Forbidden
from tests.unit.cli.kubernetes.api_server import ApiServer, pod, wait_until

NOW = datetime(2026, 3, 1, 14, 5, tzinfo=UTC)


def line(number: int, level: str = "info") -> str:
    return f"2026-03-01T14:05:00.{number:03}000000Z " + json.dumps({"level": level, "message": str(number)})


def parse(text: str, previous: Entry | None = None) -> Entry:
    return parse_entry(f"2026-03-01T15:05:00.000000123+01:00 {text}", "orders-1", "postgres", previous)


@pytest.mark.parametrize(
    ("text", "level"),
    [
        ('{"level": "warning", "message": "ERROR"}', "warning"),
        ('{"level": "WARN", "msg": "from Litestream"}', "warning"),
        ('{"time": "x", "level": "error", "logger": "postgres", "message": "cut o', "error"),
        ("2026-03-01 14:05:00,123 WARNING matriarch.agent: slow", "warning"),
        ("2026-03-01 14:05:00.123 UTC [7] app@app psql FATAL:  no", "error"),
        ("2026-03-01 14:05:00.123 UTC [7] LOG:  statement: SELECT 'ERROR'", "info"),
        ("2026-03-01 14:05:00.123 UTC [7] STATEMENT:  SELECT 'INFO'", "critical"),
        ("\tFROM users", "critical"),
        ('{"message": 7}', "info"),
        ("", "info"),
    ],
)
def test_levels(text: str, level: str) -> None:
    entry = parse(text, parse("PANIC:  before"))
    assert (entry.level, entry.time) == (level, NOW)


def test_a_message_cannot_control_the_terminal_or_imitate_an_entry() -> None:
    fields = {"level": "error", "logger": "postgres", "message": "a\x1b[2J\r\x9b\u202e\nb", "statement": "SELECT\t1"}
    assert format_entry(parse(json.dumps(fields))).split("\n") == [
        "2026-03-01T14:05:00.000Z orders-1 ERROR   postgres: a?[2J???",
        "    b",
        "    statement: SELECT   1",
    ]


@pytest.fixture
def api() -> ApiServer:
    return ApiServer(
        objects={"pods": [pod("orders-1", restarted=True), pod("orders-2")]},
        logs={
            "orders-1/previous": [line(1, "critical")],
            "orders-1": [line(3), line(5)],
            "orders-2": [line(2, "error"), line(4), line(6)],
        },
    )


@pytest.mark.parametrize(
    ("options", "tail", "expected"),
    [
        ({}, 10, "123456"),
        ({}, 1, "56"),
        ({"level": "error"}, 1, "12"),
        ({"pod": "orders-2"}, 10, "246"),
        ({"since": NOW + timedelta(milliseconds=3.5)}, 10, "456"),
    ],
)
async def test_logs_are_merged_by_time(api: ApiServer, options: dict[str, object], tail: int, expected: str) -> None:
    async with api.client() as kube:
        reader = LogReader(kube, "default", "orders", **{"pod": None, "since": None, "level": "debug", **options})
        assert "".join(entry.message for entry in await reader.recent(await reader.containers(), tail)) == expected


async def test_a_removed_previous_log_does_not_hide_the_current_one(api: ApiServer) -> None:
    api.logs["orders-1/previous"] = ["unable to retrieve container logs for containerd://1"]
    async with api.client() as kube:
        reader = LogReader(kube, "default", "orders", pod="orders-1", since=None, level="debug")
        assert [entry.message for entry in await reader.recent(await reader.containers(), 10)] == ["3", "5"]


async def test_a_lost_node_does_not_hide_the_other_logs_and_long_lines_are_cut(api: ApiServer) -> None:
    api.statuses["orders-1/log"] = 500
    api.logs["orders-2"] = [line(1) + "x" * 5 * MAX_LINE_BYTES, line(2)]
    async with api.client() as kube:
        reader = LogReader(kube, "default", "orders", pod=None, since=None, level="debug")
        long, short = await reader.recent(await reader.containers(), 10)
    assert (reader.incomplete, len(long.message) <= MAX_LINE_BYTES, short.message) == (True, True, "2")


async def test_following_shows_each_line_once_also_from_new_pods(
    api: ApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logs, "POLL_SECONDS", 0.01)
    seen: list[Entry] = []
    async with api.client() as kube:
        reader = LogReader(kube, "default", "orders", pod=None, since=None, level="debug")
        await reader.recent(await reader.containers(), 10)
        api.statuses["pods"] = 503
        api.requests.clear()
        following = asyncio.create_task(reader.follow(seen.append))
        await wait_until(lambda: len(api.requests) > 1)
        api.statuses.clear()
        api.objects["pods"].append(pod("orders-3"))
        api.logs |= {"orders-1": [line(7)], "orders-2": [*api.logs["orders-2"], line(8)], "orders-3": [line(9)]}
        await wait_until(lambda: len(api.requests) > 15 and len(seen) >= 3)
        api.statuses["log"] = 403
        with pytest.raises(Forbidden):
            await asyncio.wait_for(following, 20)
    assert sorted(entry.message for entry in seen) == ["7", "8", "9"]
