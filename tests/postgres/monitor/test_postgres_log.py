"""The library that writes PostgreSQL's log as JSON."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime

import asyncpg
import pytest

from tests.postgres.pgbox import eventually

pytestmark = pytest.mark.timeout(240)


def last_error(member) -> dict:
    lines = member.log.read_bytes().decode().split("\n")[:-1]
    first = next(number for number, line in enumerate(lines) if line.startswith("{"))  # after the template's start
    return [line for line in map(json.loads, lines[first:]) if line["level"] == "error"][-1]


async def test_every_message_is_one_json_object(primary):
    statement = "DO $$ BEGIN\n\tRAISE 'say \"é\" \\ %', chr(1) USING DETAIL = 'row', ERRCODE = '23505'; END $$"
    with pytest.raises(asyncpg.UniqueViolationError):
        await primary.sql(statement, application_name="shop")
    line = last_error(primary)
    expected = {"message": 'say "é" \\ \x01', "sqlstate": "23505", "detail": "row", "statement": statement}
    expected |= {
        "logger": "postgres",
        "severity": "ERROR",
        "user": "postgres",
        "database": "app",
        "application": "shop",
    }
    assert expected.items() <= line.items()
    assert abs((datetime.now(UTC) - datetime.fromisoformat(line["time"])).total_seconds()) < 60

    with pytest.raises(asyncpg.UniqueViolationError):
        await primary.sql(statement, log_error_verbosity="terse", log_min_error_statement="panic")
    assert not {"detail", "context", "statement"} & last_error(primary).keys()

    await primary.sql("CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' LOCALE_PROVIDER libc TEMPLATE template0")
    with pytest.raises(asyncpg.UniqueViolationError):
        await primary.sql(statement, database="latin")
    assert last_error(primary)["message"] == expected["message"]


async def test_a_log_line_prefix_selects_the_text_format(primary):
    parameters = {**primary.settings.parameters, "log_line_prefix": "mine "}
    await primary.server.lifecycle.configure(replace(primary.settings, parameters=parameters))

    async def logs_text() -> bool:
        await primary.sql("DO $$ BEGIN RAISE WARNING 'text'; END $$")
        return "\nmine WARNING:  text\n" in primary.log.read_text()

    await eventually(logs_text, "the text format")
