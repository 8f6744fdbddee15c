"""Give the locales of a backup the names that the target knows.

Operating systems spell one locale in several ways, such as en_US.utf8, en_US.UTF-8 and en-US. If the target has none of
them, a fallback uses its default. Without a fallback the name stays, and the target rejects it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace

import asyncpg

from matriarch.common.progress import ProgressTracker
from matriarch.postgres.sql import literal, quote
from matriarch.repository.manifest_body import Properties
from matriarch.sql.server import Session
from matriarch.sql.tokens import NAME, STRING

MISSING_LOCALE = "MissingLocale"
"""The reason of the warning about a fallback."""
MAY_NAME_LOCALE = re.compile(rb'COLLATE |COLLATION | collation = |SET "?lc_')

_LOCALE = re.compile(r"(?P<language>[^.@]*)(?:\.(?P<codeset>[^@]*))?(?P<modifier>@.*)?", re.DOTALL)
_SETTING = r"""(?P<setting>SET\ "?lc_(?:messages|monetary|numeric|time)"?\ TO\ )'(?P<value>[^']+)'"""
# The first three alternatives match, for example:
#   COLLATE pg_catalog."en_US"
#   SET lc_time TO 'en_US.utf8'
#   (provider = libc, locale = 'en_US.utf8')
# The others skip strings, names and comments, so that their contents stay as they are.
_USES = re.compile(
    rf"""(?P<reference>(?:COLLATE|collation\ =)\ (?:pg_catalog\.)?)"(?P<collation>[^"]+)"(?![."])
    | {_SETTING}
    | \(provider\ =\ (?P<provider>libc|icu),\ (?P<options>(?:'[^']*'|[^')])*)\)
    | {STRING} | {NAME} | --[^\n]*""",
    re.VERBOSE | re.DOTALL,
)
_COLLATIONS = """
    SELECT collname FROM pg_collation
    WHERE collnamespace = 'pg_catalog'::regnamespace AND collencoding IN (-1, pg_char_to_encoding($1))
"""
# For example, en_US is UTF-8 on macOS, but LATIN1 on Linux.
_NOT_UTF8 = """
    SELECT ARRAY(SELECT collcollate::text FROM pg_collation
                 WHERE collprovider = 'c' AND collcollate NOT IN ('C', 'POSIX')
                   AND collnamespace = 'pg_catalog'::regnamespace
                   AND collencoding NOT IN (-1, pg_char_to_encoding('UTF8')))
"""
_DEFAULT = "SELECT datcollate FROM pg_database WHERE datname = 'template0' AND encoding = pg_char_to_encoding($1)"
_ICU_ROOT = "und-x-icu"


def spellings(locale: str, encoding: str, installed: Iterable[str]) -> list[str]:
    """Return the names that the locale may have for this database encoding, starting with its own."""
    parts = _LOCALE.fullmatch(locale)
    assert parts is not None
    names = [locale]
    if encoding == "UTF8":
        language = parts["language"].replace("-", "_")
        names += [f"{language}{codeset}{parts['modifier'] or ''}" for codeset in (".UTF-8", ".utf8", "")]
    plain = set(map(_without_punctuation, names))
    names += sorted(name for name in installed if _without_punctuation(name) in plain)
    # Unlike other languages, C without a codeset is another locale, which has only ASCII letters.
    return [name for name in dict.fromkeys(names) if name != "C" or locale == "C"]


def _without_punctuation(locale: str) -> str:
    return re.sub(r"[-_]", "", locale.lower())


class TargetLocales:
    """Adapts what is loaded into one database. The session is used only when a locale is named."""

    def __init__(self, session: Session, encoding: str, tracker: ProgressTracker, *, fallback: bool) -> None:
        self._session = session
        self._encoding = encoding
        self._tracker = tracker
        self._fallback = fallback
        self._collations: set[str] = set()

    async def adapt_properties(self, properties: Properties) -> Properties:
        collate = await self._resolve_locale(properties.collate)
        properties = replace(properties, collate=collate, ctype=await self._resolve_locale(properties.ctype))
        if properties.provider == "i" and await self._replaces_icu():
            self._warn(f"{properties.locale} (ICU)", collate)
            return replace(properties, provider="c", locale=None, icu_rules=None)
        return properties

    async def adapt_roles(self, sql: str) -> str:
        """Adapt the settings of roles, which a backup has inside DO blocks."""
        for setting in {match[0] for match in re.finditer(_SETTING, sql)}:
            sql = sql.replace(setting, await self.adapt_sql(setting))
        return sql

    async def adapt_sql(self, sql: str) -> str:
        """Adapt COLLATE clauses, CREATE COLLATION and the lc_ settings, as a backup spells them."""
        if not MAY_NAME_LOCALE.search(sql.encode()):
            return sql
        pieces = []
        end = 0
        for use in _USES.finditer(sql):
            pieces += [sql[end : use.start()], await self._adapt_use(use)]
            end = use.end()
        return "".join(pieces) + sql[end:]

    async def _adapt_use(self, use: re.Match[str]) -> str:
        if use["reference"]:
            return use["reference"] + quote(await self._resolve_collation(use["collation"]))
        if use["setting"] and not await self._is_installed(use["value"]):
            return use["setting"] + literal(await self._resolve_locale(use["value"]))
        text = use[0]
        names = re.findall(r"'([^']*)'", use["options"] or "")
        if use["provider"] == "libc":
            for name in names:
                text = text.replace(literal(name), literal(await self._resolve_locale(name)))
        elif use["provider"] == "icu" and await self._replaces_icu():
            default = await self._default()
            self._warn(f"{names[0]} (ICU)", default)
            text = f"(provider = libc, locale = {literal(default)})"
        return text

    async def _resolve_locale(self, name: str) -> str:
        collations = await self._read_collations()
        unsuitable = await self._session.fetchval(_NOT_UTF8) if self._encoding == "UTF8" else []
        for spelling in spellings(name, self._encoding, collations):
            if spelling not in unsuitable and await self._is_installed(spelling):
                return spelling
        if not self._fallback:
            return name
        default = await self._default()
        self._warn(name, default)
        return default

    async def _resolve_collation(self, name: str) -> str:
        collations = await self._read_collations()
        if name in collations:
            return name
        for spelling in spellings(name, self._encoding, collations):
            if spelling in collations:
                return spelling
        if not self._fallback:
            return name
        self._warn(name, "the database's default")
        return "default"

    async def _read_collations(self) -> set[str]:
        """Return the system's collations for the encoding. A locale that was installed after initdb has none."""
        if not self._collations:
            self._collations = {row[0] for row in await self._session.fetch(_COLLATIONS, self._encoding)}
        return self._collations

    async def _is_installed(self, locale: str) -> bool:
        """Return whether the server's system has the locale. No catalog shows that, so set it and roll back."""
        trial = self._session.transaction()
        await trial.start()
        try:
            await self._session.execute("SELECT pg_catalog.set_config('lc_time', $1, true)", locale)
        except asyncpg.InvalidParameterValueError:
            is_installed = False
        else:
            is_installed = True
        await trial.rollback()
        return is_installed

    async def _replaces_icu(self) -> bool:
        return self._fallback and _ICU_ROOT not in await self._read_collations()

    async def _default(self) -> str:
        return str(await self._session.fetchval(_DEFAULT, self._encoding) or "C")

    def _warn(self, missing: str, used: str) -> None:
        cause = f"The server lacks the locale {missing}, so {used} is used."
        self._tracker.warn(f"{cause} Sorting, letter case and formats may differ.", MISSING_LOCALE)
