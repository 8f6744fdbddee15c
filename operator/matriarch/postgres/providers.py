"""Recognize what hosting providers add to a database, and name what an import or a restore leaves out. Pure."""

from __future__ import annotations

import re
import shlex
from dataclasses import astuple, dataclass

PROVIDER_ROLE = re.compile(r"rds(_|\w*admin$)|cloudsql|alloydb|azure(_|su$)|neon_|cloud_admin$|supabase_|heroku_")
PROVIDER_EXTENSION = re.compile(
    r"(google|alloydb|rds|aws|aurora|azure|neon|supabase|heroku)(_|$)|(pgaadauth|pgsodium|pg_graphql)$"
)


@dataclass(frozen=True, slots=True)
class LeftOut:
    schemas: tuple[str, ...] = ()
    tables: tuple[str, ...] = ()  # `schema.table`, or the name of a table in `public`
    extensions: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return any(astuple(self))

    def __or__(self, other: LeftOut) -> LeftOut:
        return LeftOut(*(tuple(sorted({*a, *b})) for a, b in zip(astuple(self), astuple(other), strict=True)))

    def __str__(self) -> str:
        return shlex.join(self.arguments)

    @property
    def arguments(self) -> tuple[str, ...]:
        kinds = zip(("schema", "table", "extension"), astuple(self), strict=True)
        return tuple(word for kind, names in kinds for name in sorted({*names}) for word in (f"--exclude-{kind}", name))
