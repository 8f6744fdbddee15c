"""Load CodePal's schema and rows into DATABASE_URL, which is a PostgreSQL or `file:` URL."""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
import time

from dev.codepal import data, schema, sqlite
from matriarch.common.database_url import is_sqlite_url, sqlite_path


async def fill(url: str, seed: int, scale: data.Scale) -> None:
    """Deploys the migrations and loads the rows; prints what was done and how long it took."""
    import asyncpg

    connection = await asyncpg.connect(url, timeout=10)
    try:
        applied = await schema.deploy(connection)
        print(f"migrations applied: {', '.join(applied) or 'none were pending'}")
        started = time.monotonic()
        loaded = await data.load(connection, seed, scale)
        for table, rows in loaded.items():
            print(f"{rows:>9,}  {table}")
        print(f"{sum(loaded.values()):>9,}  rows in {time.monotonic() - started:.1f} s")
    finally:
        await connection.close(timeout=5)


def main() -> int:
    """Entry point."""
    parser = argparse.ArgumentParser(prog="python -m dev.codepal", description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--scale", type=float, default=1.0, help="1 is 214,000 rows")
    args = parser.parse_args()
    url = os.environ.get("DATABASE_URL")
    if not url:
        print("DATABASE_URL is not set; give it the uri of the database to fill", file=sys.stderr)
        return 2
    if not is_sqlite_url(url):
        asyncio.run(fill(url, args.seed, data.Scale(args.scale)))
    elif (path := sqlite_path(url)).exists():
        print(f"{path} exists; remove it or name another file", file=sys.stderr)
        return 2
    else:
        print(f"{sum(sqlite.create(path, args.seed, data.Scale(args.scale)).values()):,} rows in {path}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
