"""`matriarch status` in a project: what `matriarch serve` would report, without a running server."""

from __future__ import annotations

from typing import Any

from matriarch.cli import terminal
from matriarch.cli.health_output import advice_lines, assessment_lines
from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from matriarch.common import console
from matriarch.common.errors import MatriarchError
from matriarch.local.configuration import Settings
from matriarch.reports.health import Assessment
from matriarch.serve.migrations import with_backups
from matriarch.serve.overview import overview
from matriarch.serve.server import local_backend


def show_status(*, as_json: bool) -> None:
    status = terminal.run(_read(read_settings(ServeOptions())), line=lambda: "Reading the database and the stores")
    assessment: Assessment = status["assessment"]
    available, backups, *_ = status["conditions"]
    rows = [
        ("Health", status["health"]),
        ("Database", "unavailable" if available["problem"] else available["message"]),
        ("Backups", "not healthy" if backups["problem"] else backups["message"]),
        *(("Store", address) for address in status["stores"]),
        *(("Migrations", migration["message"]) for migration in status["migrations"]),
    ]
    lines = [*assessment_lines(assessment), "", terminal.table(rows[0], rows[1:]), *advice_lines(assessment)]
    terminal.show_result(status, "\n".join(lines), as_json=as_json)
    if backups["reason"] in ("NoBackup", "Overdue"):
        console.note("Run `matriarch backup` now, and keep `matriarch serve` running for the scheduled ones.")
    is_ready = all(problem.area != "database" for problem in assessment.problems)
    if not is_ready or assessment.is_data_at_risk:
        raise SystemExit(terminal.Exit.DEGRADED)


async def _read(settings: Settings) -> dict[str, Any]:
    async with local_backend(settings, samples=False) as backend:
        state = await backend.health.read(may_be_stale=False)
        current = overview(backend.name, backend.health.database, state)
        migrations: list[Any] = []
        try:
            if current["summary"]["health"] != "unavailable":
                entries = await backend.health.migrations.get()
                migrations = [with_backups(entry, state.stores) for entry in entries]
        except MatriarchError as error:
            console.warn(str(error))
        return {
            "assessment": current["assessment"],
            **current["summary"],
            "conditions": current["conditions"],
            "stores": [store.address for store in backend.repository.stores],
            "migrations": migrations,
        }
