"""Decide which of an application's variables a migration tool gets with another address.

Dotenv libraries do not replace an exported variable, so exporting one also overrules the project's files.

A rehearsal redirects whatever may name the real database, and `deploy_settings.py` builds on the same choice. Its
safety does not depend on that choice, because `stand_ins.py` replaces every other database too.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from matriarch.common.database_variables import DatabaseSetting
from matriarch.decide.migration.spellings import as_url, find_all_settings
from matriarch.migrations.other_tools.addresses import Address, can_hold, format_setting, format_url, read_addresses

# A name that has only these words, such as POSTGRES_URL_NON_POOLING, stands for the application's main database.
_GENERAL_WORD = re.compile(
    "DATABASE|DB|DATASOURCE|POSTGRES|POSTGRESQL|PG|SQL|SQLITE|SQLALCHEMY|PRISMA|SPRING|TYPEORM"
    "|URL|URI|DSN|CONNECTION|STRING|DIRECT|NON|POOLING|UNPOOLED|MIGRATE|MIGRATIONS?"
    "|NAME|HOST|HOSTNAME|SERVER|PORT|USER|USERNAME|PASS|PASSWORD|FILE|FILENAME|PATH"
)
_ONLY_SERVER = re.compile(r"postgres[^:]*://[^/?]+/?")


@dataclass(frozen=True, slots=True)
class ApplicationSettings:
    sources: Sequence[Mapping[str, str]] = field(default=(), repr=False)  # the environment, then each dotenv file
    real_urls: Sequence[str] = field(default=(), repr=False)  # the command's database, and the project's
    folders: Sequence[Path] = ()  # where a relative path may start
    loaded_by_default: Mapping[str, str] = field(default_factory=dict, repr=False)  # exported, `.env` and `.env.local`
    passed_on: Mapping[str, str] = field(default_factory=dict, repr=False)  # from `.env`, as a start script exports it
    dotenv_files: Sequence[Path] = ()

    def value(self, name: str) -> str | None:
        return next((source[name] for source in self.sources if source.get(name)), None)

    def merged(self) -> dict[str, str]:
        """The pieces of one address may be spread over several sources."""
        return dict(ChainMap(*map(dict, self.sources)))

    def for_copy(self, copy_url: str) -> dict[str, str]:
        """Return the variables to export for a rehearsal."""
        return self.redirect(copy_url, is_copy=True, by_name=True)

    def redirect(self, url: str, *, is_copy: bool, by_name: bool) -> dict[str, str]:
        """Return the values that point the application's settings at the URL."""
        changes: dict[str, str] = {}
        for source in (*reversed(self.sources), self.merged()):
            for setting in reversed(list(self.settings_to_redirect(source, url, by_name=by_name))):
                changes |= format_setting(url, setting, source, is_copy=is_copy)
        return changes

    def redirect_arguments(self, words: Sequence[str], url: str, *, is_copy: bool) -> list[str]:
        """Replace the real database in a command such as `dbmate --url=URL up`."""
        redirected = []
        for word in words:
            value = argument_value(word)
            if self._may_be_real(as_url(value), by_name=True):
                redirected.append(word.removesuffix(value) + format_url(url, value, is_copy=is_copy))
            else:
                redirected.append(word)
        return redirected

    def settings_to_redirect(self, source: Mapping[str, str], url: str, *, by_name: bool) -> Iterator[DatabaseSetting]:
        """Yield the main settings, and all that may name the real database. For a shared variable, the first wins.

        With `by_name`, the database's name suffices: poolers, tunnels and Compose give one server several addresses.
        """
        for name, value in source.items():
            setting = DatabaseSetting({"url": name}, as_url(value))
            if self._names_real(setting, by_name=by_name):
                yield setting
        # A setting lists one variable for each piece. Further rounds find a DB_HOST beside POSTGRES_HOST.
        remaining = dict(source)
        is_redirected = partial(self._is_redirected, url=url, by_name=by_name)
        while settings := list(filter(is_redirected, find_all_settings(remaining))):
            for setting in settings:
                yield setting
                for name in setting.names.values():
                    remaining.pop(name, None)

    def other_database(self, source: Mapping[str, str]) -> str | None:
        """Return the main database of a dotenv file that names none of `real_urls`. `override` would lead there."""
        settings = find_all_settings(source)
        if any(self.addresses(setting.url) & self.real_addresses() for setting in settings):
            return None
        for setting in settings:
            if setting.url and self._is_redirected(setting, setting.url, by_name=True):
                return setting.url
        return None

    def _is_redirected(self, setting: DatabaseSetting, url: str, *, by_name: bool) -> bool:
        return not self.real_urls or is_main(setting, url) or self._names_real(setting, by_name=by_name)

    def _names_real(self, setting: DatabaseSetting, *, by_name: bool) -> bool:
        # A shadow database often has the same name on another server. Prisma refuses one that is the main database.
        return self._may_be_real(setting.url, by_name=by_name and "SHADOW" not in setting.variable.upper())

    def _may_be_real(self, url: str | None, *, by_name: bool) -> bool:
        if not by_name:
            return bool(self.addresses(url) & self.real_addresses())
        real_names = {address.name for address in self.real_addresses()}
        return any(address.name in real_names for address in self.addresses(url))

    def real_addresses(self) -> set[Address]:
        return {address for url in self.real_urls for address in self.addresses(url)}

    def addresses(self, url: str | None) -> set[Address]:
        return read_addresses(url, self.folders)


def argument_value(word: str) -> str:
    return word if as_url(word).startswith("postgresql:") else re.sub(r"^[\w-]+=", "", word)


def is_main(setting: DatabaseSetting, url: str) -> bool:
    words = setting.variable.upper().split("_")
    is_prefix = "url" in setting.names and "SERVER" in words and _ONLY_SERVER.fullmatch(setting.url or "")
    if is_prefix:  # Scripts append the names of several databases to it.
        return False
    return can_hold(setting, url) and all(map(_GENERAL_WORD.fullmatch, words))
