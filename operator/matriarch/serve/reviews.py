"""The maintenance report and the security audit of the database of `matriarch serve`."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

from matriarch.decide.objects import rfc3339
from matriarch.local.maintenance_report import load_report
from matriarch.web.reviews import AuditPart, MaintenanceReview, SecurityReview

AUDIT_MAX_AGE = 30.0  # seconds; an audit reads the catalog of every database, and tests the passwords


async def maintenance(url: str) -> MaintenanceReview:
    report = await asyncio.to_thread(load_report, url)
    return MaintenanceReview(() if report is None else (report,))


async def security(url: str, name: str) -> SecurityReview:
    from matriarch.local.audit import audit_url

    audit = await audit_url(url)
    return SecurityReview((AuditPart("database", name, rfc3339(datetime.now(UTC)), audit.findings, audit.not_checked),))
