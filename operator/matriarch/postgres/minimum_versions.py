"""The oldest releases of PostgreSQL and its extensions that have all the security fixes known to this release. Pure.

Image builds, `matriarch audit` and major upgrades warn about older ones. `make release` refuses them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from matriarch.postgres.version import Version, parse_version


@dataclass(frozen=True, slots=True)
class Minimum:
    version: str
    fixes: str
    needs_update: bool = False  # The fixes are in SQL, so a database gets them only through ALTER EXTENSION UPDATE.


MINIMUM_MINORS = {15: 20, 16: 14, 17: 12, 18: 7, 19: 0}
"""By major version of PostgreSQL. Earlier major versions receive no fixes."""

MINIMUM_EXTENSIONS = {
    "pg_partman": Minimum("5.5.0", "CVE-2026-61781, and CVE-2026-61817 to CVE-2026-61822", needs_update=True),
    "pglogical": Minimum("2.4.8", "CVE-2026-50735 to CVE-2026-50738"),
    "vector": Minimum("0.8.7", "CVE-2026-3172, and other buffer overflows in index builds"),
}


@dataclass(frozen=True, slots=True)
class Outdated:
    name: str
    version: str
    minimum: Minimum

    def __str__(self) -> str:
        return f"{self.name} {self.version} lacks the fixes of {self.minimum.version} ({self.minimum.fixes})"


def outdated_server(version: Version) -> Outdated | None:
    minimum = Version(version.major, MINIMUM_MINORS.get(version.major, 0))
    if version >= minimum:
        return None
    return Outdated("PostgreSQL", str(version), Minimum(str(minimum), "a security release"))


def outdated_extension(name: str, packaged: str, installed: str | None = None) -> Outdated | None:
    """`packaged` is the version of the server's files, and `installed` that of a database's SQL objects."""
    if (minimum := MINIMUM_EXTENSIONS.get(name)) is None:
        return None
    version = installed if installed and minimum.needs_update else packaged
    return Outdated(name, version, minimum) if _numbers(version) < _numbers(minimum.version) else None


def find_outdated(server: str, extensions: Mapping[str, str]) -> list[Outdated]:
    """Check the version that a server reports, and the packaged versions of its extensions by name."""
    results = [outdated_server(parse_version(server))]
    results += [outdated_extension(name, version) for name, version in sorted(extensions.items())]
    return [result for result in results if result]


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]
