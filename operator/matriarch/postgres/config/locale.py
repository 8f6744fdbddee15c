"""The locale and encoding of a new cluster, and the options that make initdb use them. Pure."""

from __future__ import annotations

from matriarch.common.records import Document

DEFAULT_LOCALE = "C.UTF-8"

LIBC_TEMPLATE = (
    "UPDATE pg_database SET datlocprovider = 'c', datlocale = NULL, datcollversion = NULL WHERE datname = 'template0'"
)
"""Gives template0 the provider libc, in the way that pg_upgrade sets its locale.

A database inherits its template's provider, and the builtin one ignores `LC_COLLATE` without a warning. The change is
safe because no index in template0 uses the default collation.
"""

ICU_CHANGED = """
    SELECT EXISTS (SELECT FROM pg_collation WHERE collname = 'unicode' AND collprovider = 'i'
                   AND collversion <> pg_collation_actual_version(oid))
        OR EXISTS (SELECT FROM pg_database WHERE datlocprovider = 'i'
                   AND datcollversion <> pg_database_collation_actual_version(oid))
"""
"""Returns whether the data was written with another version of ICU than the server's. Run it in `postgres`.

initdb records the version in the collation `unicode`, so this one row stands for the collations of all databases.
"""


class ClusterLocale(Document):
    """The fields of `spec.bootstrap`. An empty string selects the default."""

    locale: str = ""
    locale_provider: str = ""
    encoding: str = ""

    @property
    def is_builtin(self) -> bool:
        """Whether the cluster uses PostgreSQL's builtin provider, which is the default.

        It sorts by code point and uses Unicode case rules, so indexes never depend on the image's C library or ICU.
        """
        return not self.locale and not self.locale_provider and self._is_utf8

    @property
    def _is_utf8(self) -> bool:
        return self.encoding.lower().replace("-", "").replace("_", "") in ("", "utf8", "unicode")

    def initdb_options(self) -> list[str]:
        neutral = DEFAULT_LOCALE if self._is_utf8 else "C"
        options = [f"--encoding={self.encoding or 'UTF8'}", f"--lc-messages={neutral}"]
        if self.is_builtin:
            return [*options, "--locale-provider=builtin", f"--builtin-locale={neutral}", f"--locale={neutral}"]
        if self.locale_provider == "icu":
            return [*options, "--locale-provider=icu", f"--icu-locale={self.locale or 'und'}", f"--locale={neutral}"]
        return [*options, "--locale-provider=libc", f"--locale={self.locale or neutral}"]


def sorts_by_code_point(provider: str, collate: str) -> bool:
    """Return whether every machine sorts alike. `provider` is the letter in pg_database or pg_collation."""
    return provider == "b" or (provider == "c" and collate.partition(".")[0] in ("C", "POSIX"))
