"""Report each backup to BACKUP_NOTIFY_URL. No message quotes the URL, because its path is usually a secret."""

from __future__ import annotations

import asyncio

import aiohttp

from matriarch.cli.serve.operations import Operation, Operations

TIMEOUT = 10.0  # seconds for each attempt
PAUSES = (0.0, 1.0, 3.0)  # seconds before each attempt


async def notify(url: str, database: str, operation: Operation, operations: Operations) -> None:
    """Post the result. A failure becomes an event, and does not affect the backup."""
    ok = operation.state == "Complete"
    body = {
        "ok": ok,
        "state": operation.state,
        "database": database,
        "name": operation.name,
        "backupId": operation.manifest.body.file if operation.manifest else None,
        "failedStores": operation.pending_stores,
        "text": f"The backup of {database} {'is complete' if ok else 'failed'}. {operation.message}",
    }
    url = url.replace("{status}", "0" if ok else "1")
    problem = ""
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT), trust_env=True) as session:
        for pause in PAUSES:
            await asyncio.sleep(pause)
            try:
                async with session.post(url, json=body, allow_redirects=False) as response:
                    if response.status < 300:
                        return
                    problem = f"HTTP status {response.status}"
            except (aiohttp.ClientError, TimeoutError, ValueError) as error:
                problem = type(error).__name__
    message = f"Cannot report the backup to the notification URL: {problem}."
    operations.record(f"Backup/{operation.name}", "NotificationFailed", message, warning=True)
