"""`matriarch status` in a project: what `matriarch serve` would report, without a running server."""

from __future__ import annotations

from typing import Any

from matriarch.cli import terminal
from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.server import local_backend
from matriarch.cli.serve.settings import Settings, read_settings
from matriarch.common.errors import MatriarchError
from matriarch.web.backend import Selection


def show_status(*, as_json: bool) -> None:
    status = terminal.run(_read(read_settings(ServeOptions())), line=lambda: "Reading the database and the stores")
    available, backups, *problems = status["conditions"]
    rows = [
        ("Health", status["health"]),
        *(("Database", condition["message"]) for condition in (available, *problems)),
        ("Backups", backups["message"]),
        *(("Store", address) for address in status["stores"]),
        *(("Migrations", migration["message"]) for migration in status["migrations"]),
    ]
    terminal.show_result(status, terminal.table(rows[0], rows[1:]), as_json=as_json)
    if backups["reason"] in ("NoBackup", "Overdue"):
        terminal.note("Run `matriarch backup` now, and keep `matriarch serve` running for the scheduled ones.")
    if status["health"] != "healthy":
        raise SystemExit(terminal.Exit.DEGRADED)


async def _read(settings: Settings) -> dict[str, Any]:
    async with local_backend(settings, samples=False) as backend:
        overview = await backend.overview(Selection())
        migrations: list[Any] = []
        try:
            if overview["summary"]["health"] != "unavailable":
                migrations = (await backend.migrations(Selection()))["migrations"]
        except MatriarchError as error:
            terminal.warn(str(error))
        stores = [store.address for store in backend.repository.stores]
        return {**overview["summary"], "conditions": overview["conditions"], "stores": stores, "migrations": migrations}
