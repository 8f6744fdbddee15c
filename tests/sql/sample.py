"""Read the sample databases. README.md describes their files."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from tests.postgres.pgbox import POSTGRES_VERSION
from tests.sql.server import SqlServer


@dataclass(frozen=True)
class Sample:
    name: str
    owner: str
    writes: str
    server: str = ""
    superuser: str = ""
    mistake: str = ""
    proxies: bool = False
    minimum_version: int = 0
    refusals: tuple[tuple[str, str], ...] = ()  # PATH or PATH-ROUTE, and the reason with which it must stop

    def configure(self, server: SqlServer) -> None:
        if self.server:
            server.sql(f"{self.server}; SELECT pg_reload_conf()", "postgres", "postgres")

    def create(self, server: SqlServer) -> None:
        self.configure(server)
        server.create_database()
        if self.superuser:
            server.sql(self.superuser, "postgres")
        server.sql(self.owner)


def read_sample(file: Path) -> Sample:
    header, *parts = re.split(r"^-- \[(\w+)\]\n", file.read_text(), flags=re.MULTILINE)
    sections = dict(zip(parts[::2], parts[1::2], strict=True))  # each `-- [name]` is followed by its SQL
    needed = re.search(r"-- Needs PostgreSQL (\d+)", header)
    return Sample(
        file.stem,
        proxies="-- Also behind the proxies." in header,
        minimum_version=int(needed[1]) if needed else 0,
        refusals=tuple(re.findall(r"-- Refused by (\S+) with (\w+)", header)),
        **sections,
    )


_ALL = [read_sample(file) for file in sorted(Path(__file__).with_name("databases").glob("*.sql"))]
SAMPLES = [sample for sample in _ALL if sample.minimum_version <= int(POSTGRES_VERSION)]
