"""Ask every surface that reports a database's health, and check that they agree."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from playwright.async_api import expect

from dev.clients.browser import chromium
from tests.dashboard.tab import open_tab

ROUTES = ("health", "backup?action=health", "replication/health", "migrations/status", "overview")


@dataclass(frozen=True)
class Expected:
    problems: frozenset[str] = frozenset()
    """Each is `Type/Reason`."""
    is_recoverable: bool = True
    is_proved: bool = False
    status_code: int = 0
    """The exit code of `matriarch status`."""


def sound(*, is_proved=False):
    return Expected(is_proved=is_proved)


def faulty(*problems, is_recoverable=True, is_proved=False, status_code=1):
    return Expected(frozenset(problems), is_recoverable, is_proved, status_code)


def problems_of(assessment):
    return frozenset(f"{problem['type']}/{problem['reason']}" for problem in assessment["problems"])


@dataclass(frozen=True)
class Surfaces:
    command: Callable[..., tuple[int, str]]
    """Runs `matriarch` for this database, and returns its exit code and standard output."""
    get: Callable[[str], tuple[int, Any]]
    """Returns the status code and the document of a route below /api/database/."""
    dashboard_link: str
    token: str | None = None

    def check(self, expected: Expected) -> datetime | None:
        """Return the earliest time up to which a surface calls the database recoverable."""
        status_code, output = self.command("status", "-o", "json")
        assessments = {"status": json.loads(output)["assessment"]}
        assert problems_of(assessments["status"]) == expected.problems, assessments["status"]["problems"]
        assert status_code == expected.status_code

        _, output = self.command("doctor", "-o", "json")
        doctor = json.loads(output)
        assessments["doctor"] = doctor["assessment"]
        responses = {route: self.get(route) for route in ROUTES}
        for route, (code, document) in responses.items():
            if code != 502:  # The migration history of an unavailable database cannot be read.
                assessments[route] = document["assessment"]
        assert assessments.keys() >= set(ROUTES) - {"migrations/status"}

        for surface, assessment in assessments.items():
            assert problems_of(assessment) == expected.problems, surface
            assert (assessment["recoverableUntil"] is not None) == expected.is_recoverable, surface
            assert (assessment["restoreProvedAt"] is not None) == expected.is_proved, surface

        problems = assessments["status"]["problems"]
        _check_verdicts(problems, doctor, responses)
        self._check_text(problems)
        asyncio.run(self._check_dashboard(problems, is_recoverable=expected.is_recoverable))
        times = [assessment["recoverableUntil"] for assessment in assessments.values()]
        return datetime.fromisoformat(min(times)) if expected.is_recoverable else None

    def _check_text(self, problems):
        _, status = self.command("status")
        loss, *lines = status.splitlines()
        assert "lose" in loss or "lost" in loss
        listed = [line.split()[1].rstrip(":") for line in lines if line.startswith(("critical", "warning"))]
        assert listed == [problem["type"] for problem in problems]

    async def _check_dashboard(self, problems, *, is_recoverable):
        url, _, fragment = self.dashboard_link.partition("/#")
        async with chromium() as browser, open_tab(browser, url) as tab:
            if self.token:
                await tab.sign_in(self.token, fragment)
            else:
                await tab.page.goto(self.dashboard_link)
            title = tab.page.locator(".assessment strong")
            await expect(title).to_have_text("Recoverable." if is_recoverable else "Not recoverable.")
            items = tab.page.get_by_role("list", name="Problems").get_by_role("listitem")
            await expect(items).to_have_count(len(problems))
            reasons = await items.evaluate_all("items => items.map(item => item.dataset.reason)")
            assert reasons == [problem["reason"] for problem in problems]


def _check_verdicts(problems, doctor, responses):
    """The exit codes, status codes and `healthy` fields follow from the list."""
    critical = [problem for problem in problems if problem["severity"] == "critical"]
    assert doctor["healthy"] == (not critical), doctor["checks"]
    if problems:
        assert any(check["result"] in ("warn", "fail") for check in doctor["checks"])

    is_available = all(problem["type"] != "Available" for problem in problems)
    code, health = responses["health"]
    assert (code, health["healthy"]) == (200 if is_available else 503, is_available)
    assert (health["status"] == "healthy") == (not problems)

    are_backups_healthy = all(problem["area"] != "backups" for problem in critical)
    code, backups = responses["backup?action=health"]
    assert (code, backups["healthy"]) == (200 if are_backups_healthy else 503, are_backups_healthy)
    assert responses["overview"][1]["summary"]["backupsHealthy"] == are_backups_healthy
    if not problems:
        assert {code for code, _ in responses.values()} == {200}
