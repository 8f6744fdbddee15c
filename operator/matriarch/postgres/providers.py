"""Recognize what hosting providers add to a database, and name what an import or a restore leaves out. Pure."""

from __future__ import annotations

import re
import shlex
from dataclasses import astuple

from matriarch.common.records import Record

PROVIDER_ROLE = re.compile(r"rds(_|\w*admin$)|cloudsql|alloydb|azure(_|su$)|neon_|cloud_admin$|supabase_|heroku_")
PROVIDER_EXTENSION = re.compile(
    r"(google|alloydb|rds|aws|aurora|azure|neon|supabase|heroku)(_|$)|(pgaadauth|pgsodium|pg_graphql)$"
)


class LeftOut(Record):
    schemas: tuple[str, ...] = ()
    tables: tuple[str, ...] = ()  # `schema.table`, or the name of a table in `public`
    extensions: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return any(astuple(self))

    def __or__(self, other: LeftOut) -> LeftOut:
        return LeftOut(
            schemas=tuple(sorted({*self.schemas, *other.schemas})),
            tables=tuple(sorted({*self.tables, *other.tables})),
            extensions=tuple(sorted({*self.extensions, *other.extensions})),
        )

    def __str__(self) -> str:
        return shlex.join(self.arguments)

    @property
    def arguments(self) -> tuple[str, ...]:
        names_by_kind = {"schema": self.schemas, "table": self.tables, "extension": self.extensions}
        arguments: list[str] = []
        for kind, names in names_by_kind.items():
            for name in sorted(set(names)):
                arguments += [f"--exclude-{kind}", name]
        return tuple(arguments)
