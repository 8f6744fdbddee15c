"""Measure the time and peak memory of a rehearsal's comparison. This migrates the database, so use a disposable one.

export DATABASE_URL=file:/tmp/codepal.db
python -m dev.codepal --scale 10 && python -m bench.migrations.rehearsal
"""

from __future__ import annotations

import argparse
import asyncio
import os
import re
import time
from pathlib import Path

from matriarch.cli.standalone.migration_report import format_rehearsal
from matriarch.migrations.database import open_database
from matriarch.migrations.rehearsal import rehearse
from matriarch.migrations.source import MigrationFile, MigrationSource

CHANGE = """UPDATE "ProjectFile" SET size = size + 1; DELETE FROM "Session" WHERE id LIKE '%a';"""
RETYPE = 'ALTER TABLE "ProjectFile" ALTER "updatedAt" TYPE date;'


async def main() -> None:
    started = time.monotonic()
    async with open_database(os.environ["DATABASE_URL"], durable=False) as database:
        await database.create_history("_prisma_migrations")
        file = MigrationFile("9_change", CHANGE + RETYPE * (database.engine == "postgresql"))
        rehearsal = await rehearse(database, MigrationSource("prisma", (file,)))
    print(format_rehearsal(rehearsal))
    assert rehearsal.failure is None, rehearsal.failure
    (peak,) = re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())  # noqa: ASYNC240
    print(f"{time.monotonic() - started:.0f} s, {time.process_time():.0f} CPU s, {int(peak) >> 10} MiB peak")


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__).parse_args()
    asyncio.run(main())
